# Access control, for every agent: who shows no token may do nothing. `lictor acl bootstrap` makes the first token, and
# `lictor acl set-agent-token agent TOKEN` gives an agent its own, which it keeps. `lictor init` makes the files of a
# cluster that has all of it from its first start.
acl {
  enabled        = true
  default_policy = "deny"
}
