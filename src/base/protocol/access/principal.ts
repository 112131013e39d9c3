// A principal names the caller of a request. It is empty, the name of a user, or `ISSUER/SUBJECT`
// for a visitor, who has a token that the user ISSUER has signed. No user's name contains a slash.

export const visitorPrincipal = (issuer: string, subject: string): string => `${issuer}/${subject}`

/** Undefined unless `principal` is a visitor. */
export function issuerOf(principal: string): string | undefined {
  const slash = principal.indexOf('/')
  return slash < 0 ? undefined : principal.slice(0, slash)
}

/** The name under which a principal is counted. The visitors of an issuer count together. */
export function countedName(principal: string): string {
  const issuer = issuerOf(principal)
  return issuer === undefined ? principal : visitorPrincipal(issuer, '*')
}
