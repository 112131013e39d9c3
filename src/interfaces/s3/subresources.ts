// Some query parameters select the operation, as `acl` does in `PUT /bucket/key?acl`. Amazon S3
// ignores those that it does not know, and programs add their own, such as `v=3` to bypass a cache.

/** The parameters that select an operation in Amazon S3, whether or not it is supported here. */
const SUBRESOURCE = new RegExp(
  '^(abac|accelerate|acl|analytics|annotation|attributes|cors|default-storage-class|delete|' +
    'encryption|intelligent-tiering|inventory|legal-hold|lifecycle|list-type|location|logging|' +
    'metadataConfiguration|metadata\\w*Table|metrics|notification|object-lock|ownershipControls|' +
    'partNumber|policy|policyStatus|publicAccessBlock|renameObject|replication|requestPayment|' +
    'restore|retention|select|session|tagging|torrent|uploadId|uploads|versioning|' +
    'versions|website)$'
)
const IN_ANY_CASE = new RegExp(`${SUBRESOURCE.source}|^versionId$`, 'i')

/** The parameters of Amazon S3 that are only arguments, and may be empty. */
const ARGUMENTS = [
  /^(x-|response-|max-)|marker$/i,
  /^(AWSAccessKeyId|Expires|Signature|content-type|content-md5)$/,
  /^(prefix|delimiter|encoding-type|continuation-token|start-after|fetch-owner|versionId)$/
]

/**
 * Returns the parameters that select the operation, sorted. For a write, these include any that
 * may be a misspelled or newer subresource, so that it is refused instead of replacing the object.
 */
export function subresourcesOf(method: string | undefined, query: URLSearchParams): string[] {
  const selects = ([name, value]: [string, string]): boolean => {
    if (method === 'GET' || method === 'HEAD') return SUBRESOURCE.test(name)
    if (ARGUMENTS.some((argument) => argument.test(name))) return false
    return value === '' || IN_ANY_CASE.test(name)
  }
  return [...query]
    .filter(selects)
    .map(([name]) => name)
    .sort()
}
