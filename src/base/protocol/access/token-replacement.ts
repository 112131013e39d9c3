import { extensible, type ValueOf } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { SECRET, STORED_TOKEN } from './policy.ts'

/**
 * The body of the refusals on a link whose admin has just got a new token. A standby's copier can
 * read nothing else any more, and needs it to replace the token in the standby too. It has only
 * hashes and a public key, which let nobody log in.
 */
export type TokenReplacement = ValueOf<typeof TOKEN_REPLACEMENT>
export const TOKEN_REPLACEMENT = extensible(struct({ oldHash: SECRET, token: STORED_TOKEN }))
