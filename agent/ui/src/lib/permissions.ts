// Describes the L7 permissions and JWT requirements of intentions in words.

import type { HeaderCondition, JwtRequirement, Permission } from './types';

export const requiresJwt = (requirement: JwtRequirement | undefined) => !!requirement?.Providers?.length;

/** Returns a phrase such as `a valid JWT from okta (role = admin)`. */
export function describeJwt(requirement: JwtRequirement | undefined) {
  const providers = (requirement?.Providers ?? []).map(({ Name, VerifyClaims }) => {
    const claims = (VerifyClaims ?? []).map(({ Path, Value }) => `${Path?.join('.')} = ${Value ?? ''}`);
    return claims.length ? `${Name} (${claims.join(', ')})` : Name;
  });
  return `a valid JWT from ${providers.join(' or ')}`;
}

function describeHeader(header: HeaderCondition) {
  const comparisons = [
    [header.Exact, 'is', 'is not'],
    [header.Prefix, 'starts with', 'does not start with'],
    [header.Suffix, 'ends with', 'does not end with'],
    [header.Contains, 'contains', 'does not contain'],
    [header.Regex, 'matches', 'does not match'],
  ];
  const [value, verb, negatedVerb] = comparisons.find(([value]) => value) ?? [];
  if (!value) return `header ${header.Name} is ${header.Invert ? 'absent' : 'present'}`;
  return `header ${header.Name} ${header.Invert ? negatedVerb : verb} "${value}"${header.IgnoreCase && !header.Regex ? ' in any case' : ''}`;
}

export function describePermission({ Action, HTTP = {}, JWT }: Permission) {
  const conditions = [
    HTTP.PathExact && `path is "${HTTP.PathExact}"`,
    HTTP.PathPrefix && `path starts with "${HTTP.PathPrefix}"`,
    HTTP.PathRegex && `path matches "${HTTP.PathRegex}"`,
    HTTP.Methods?.length && `method is ${HTTP.Methods.join(' or ')}`,
    ...(HTTP.Header ?? []).map(describeHeader),
  ].filter(Boolean);
  const requests = conditions.length ? `requests whose ${conditions.join(' and ')}` : 'all requests';
  if (Action !== 'allow') return `Deny ${requests}`;
  return `Allow ${requests}${requiresJwt(JWT) ? `, with ${describeJwt(JWT)}` : ''}`;
}
