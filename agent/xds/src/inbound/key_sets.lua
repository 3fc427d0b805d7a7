-- Envoy takes a key set without a usable key for an outage, and keeps its earlier keys forever.
-- With a placeholder key, such a set replaces them.
-- luacheck: std luajit, globals envoy_on_response

-- The point of P-521 with x = 1. It was not derived from a private key, so nobody can sign for it.
local PLACEHOLDER = '{"kty":"EC","crv":"P-521","alg":"ES512","kid":"lictor-placeholder",'
  .. '"x":"' .. ("A"):rep(87) .. 'B",'
  .. '"y":"ABDlm-k8TyacAmnHnir9ZdauqptwHqzBlPs-4D30eEm_VQ7GNuvuDd1KFvHNlAZgWvOPWEVndw4_Jy1ojIMuhDVk"}'

---@param opening string
---@param next_character string
---@return string
local function prepend_placeholder(opening, next_character)
  return opening .. PLACEHOLDER .. (next_character == "]" and "" or ",") .. next_character
end

function envoy_on_response(response)
  local body = response:body()
  if body then
    body:setBytes((body:getBytes(0, body:length()):gsub('("keys"%s*:%s*%[%s*)(.)', prepend_placeholder)))
  end
end
