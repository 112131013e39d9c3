import {
  encodeRowGrants,
  grantedTags,
  metadataOf,
  prefixesOf,
  type RowGrant
} from '../../base/protocol/access/row-grants.ts'
import { tagsOf } from '../../base/protocol/access/table-shards.ts'
import { toUint8Array, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { toBase64Url } from '../../client/auth/base64url.ts'
import { VISITOR_TOKEN_LENGTH_MAX, type VisitorClaims } from '../../client/auth/visitor-token.ts'
import { checkNames, keyPart } from '../../client/calls/arguments.ts'

const RULE = "read must be an array of well-formed strings or Uint8Arrays; await a table's grant"

type ReadClaims = Pick<VisitorClaims, 'read' | 'read64' | 'readKeys64' | 'readRows64'>

/** The option `read` without its duplicates. The keys of the maps are from `idOf`. */
export interface Reads {
  readonly prefixes: ReadonlyMap<string, Uint8Array>
  readonly keys: ReadonlyMap<string, Uint8Array>
  /** Tables have attached these to their grants. By themselves, they allow nothing. */
  readonly grants: readonly RowGrant[]
}

const idOf = (bytes: Uint8Array): string => Reflect.apply(String.fromCharCode, undefined, bytes)

export function checkReads(read: unknown): Reads {
  if (!Array.isArray(read)) throw invalid(RULE)
  const [prefixes, keys] = [new Map<string, Uint8Array>(), new Map<string, Uint8Array>()]
  const grants: RowGrant[] = []
  for (const item of read) {
    const [isKey, hasRows] = [item?.key !== undefined, item?.rows?.table !== undefined]
    if (isKey) checkNames(item, hasRows ? ['key', 'rows'] : ['key'])
    if (hasRows) grants.push(item.rows)
    const [own, bytes] = isKey ? [keys, keyPart(item.key)] : [prefixes, prefixOf(item)]
    if (bytes.length > VISITOR_TOKEN_LENGTH_MAX)
      throw invalid(
        `a prefix of a token has ${bytes.length} bytes; the maximum is ${VISITOR_TOKEN_LENGTH_MAX}`
      )
    own.set(idOf(bytes), new Uint8Array(bytes))
  }
  return { prefixes, keys, grants }
}

function prefixOf(item: unknown): Uint8Array {
  if (typeof item === 'string' && item.isWellFormed()) return utf8(item)
  const bytes = toUint8Array(item)
  if (bytes === undefined) throw invalid(`${RULE} and spread it`)
  return bytes
}

/** Lists each prefix and key. Text stays readable; only other bytes go into `read64`. */
function listedClaims({ prefixes, keys }: Omit<Reads, 'grants'>): ReadClaims {
  const binary = [...prefixes.values()].filter((prefix) => utf8Text(prefix) === undefined)
  return {
    read: [...prefixes.values()].flatMap((prefix) => utf8Text(prefix) ?? []),
    ...(binary.length > 0 && { read64: binary.map(toBase64Url) }),
    ...(keys.size > 0 && { readKeys64: [...keys.values()].map(toBase64Url) })
  }
}

/**
 * Allows the same as `listedClaims`, with the grants of tables in their compact form. A grant from
 * which the caller has removed something stays a list.
 */
export function compactClaims({ prefixes, keys, grants }: Reads): ReadClaims {
  const rest = { prefixes: new Map(prefixes), keys: new Map(keys) }
  const whole: RowGrant[] = []
  for (const grant of grants) {
    const { key, prefix } = metadataOf(grant.table)
    const own = [prefix, ...prefixesOf(grant, grantedTags(grant, tagsOf(grant.table)))].map(idOf)
    if (!keys.has(idOf(key)) || !own.every((id) => prefixes.has(id))) continue
    whole.push(grant)
    rest.keys.delete(idOf(key))
    for (const id of own) rest.prefixes.delete(id)
  }
  const listed = listedClaims(rest)
  return whole.length === 0
    ? listed
    : { ...listed, readRows64: toBase64Url(encodeRowGrants(whole)) }
}
