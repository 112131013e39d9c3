// Which tests of ceph/s3-tests apply to KeyMesh. Names are given without their `test_`.

export interface SuiteTest {
  readonly file: string
  readonly name: string
  /** Undefined if the test applies. */
  readonly leftOutFor: string | undefined
}

/** Each pattern is matched with the name of a test, followed by its markers as ` @MARKER`. */
const LEFT_OUT: readonly (readonly [reason: string, pattern: RegExp])[] = [
  ['encryption', /encrypt|sse_|_enc\b|_enc_/],
  ['lifecycle rules and storage classes', /lifecycle|@cloud_|@storage_class/],
  ['object locks', /object_lock/],
  ['access logs', /logging/],
  [
    'policies',
    /^(?!post_object_|get_bucket_policy_status).*(policy|public_(block|acls)|block_public)/
  ],
  ['versions', /version|delete_marker|current_(object_)?if_/],
  ['tags of buckets', /bucket_tagging/],
  ['setting CORS rules', /cors/],
  ['a minimum size of parts', /^multipart_upload_size_too_small\b/],
  ['torrents', /torrent/],
  ['several owners', /owner(ship)?\b|not_owned|@object_ownership/],
  [
    'setting ACLs, or anonymous access',
    /^(?!.*(acl_default|presigned_put))(.*_acl|access_bucket)|anon(?!.*_fail\b)/
  ],
  [
    'setting ACLs, or anonymous access',
    new RegExp(
      '^(object_raw_(get|authenticated)|(object_delete_key_bucket_gone|100_continue|' +
        'bucket_create_special_key_names|post_object_(set_(invalid_)?success_code|' +
        'success_redirect_action|authenticated_(no_content_type|request_bad_access_key)))\\b)'
    )
  ],
  ['version 2 signatures in a header', /@auth_aws2/],
  ['extensions of Ceph', /_usage|_unordered|head_extended/],
  ['regions', /^bucket_get_location\b/],
  // The suite marks all that follow as failing with Ceph itself.
  [
    'boto3 undoes their change to a header, or signs with the changed date',
    /(_bad_authorization_(empty|none)|object_\w+_bad_contentlength_none|amz_date).*@fails_on_rgw/
  ],
  ['it expects metadata without the encoding of RFC 2047', /^object_set_get_unicode_metadata\b/],
  ['it expects a valid UTF-8 key to be refused', /^object_read_unreadable\b/]
]

const KNOWN_FAILURES: readonly (readonly [reason: string, pattern: RegExp])[] = [
  [
    'a part beyond the last gets 416 InvalidPartNumber as in earlier versions, not InvalidPart',
    /^(multipart|multipart_single|non_multipart)_get_part$/
  ],
  [
    'a list that names a part twice, with two ETags, is refused',
    /^multipart_resend_first_finishes_last$/
  ],
  [
    'a delete with If-Match gets 412 if the object is missing, as in earlier versions, not 204',
    /^delete_object_if_match$/
  ]
]

export const knownFailure = (name: string): string | undefined =>
  KNOWN_FAILURES.find(([, pattern]) => pattern.test(name))?.[0]

/** Finds the test functions in the Python source of a file. */
export function findTests(file: string, source: string): SuiteTest[] {
  const tests = new Map<string, SuiteTest>()
  let markers = ''
  for (const [, marker, name] of source.matchAll(/^(?:@pytest\.mark\.(\w+)|def (\w+))/gm)) {
    if (marker !== undefined) {
      markers += ` @${marker}`
      continue
    }
    if (name?.startsWith('test_')) {
      const short = name.slice('test_'.length)
      const leftOutFor = LEFT_OUT.find(([, pattern]) => pattern.test(short + markers))?.[0]
      tests.set(name, { file, name: short, leftOutFor })
    }
    markers = ''
  }
  return [...tests.values()]
}
