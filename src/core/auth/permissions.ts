import { indexOfFirst } from '../../base/platform/binary-search.ts'
import type { KeyPermission, Role } from '../../base/protocol/access/policy.ts'
import { compareBytes, equalBytes, utf8, utf8Text } from '../../base/protocol/bytes.ts'
import type { WriteBatch } from '../../base/protocol/commands/write-batch.ts'
import { hex } from '../../base/protocol/ids.ts'
import { type KeySpan, keyAfter, spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { GrantedRows } from './granted-rows.ts'
import { describeRows } from './table-keys.ts'

/**
 * A permission that a call requires. Only nodes have the permission `node`; even an admin lacks it.
 */
export type Need =
  | { readonly permission: KeyPermission; readonly key: Uint8Array }
  | { readonly permission: KeyPermission; readonly span: KeySpan }
  | { readonly permission: 'monitor' | 'admin' | 'node' }

/** A call as the permission check and the audit log see it, whichever interface it came from. */
export interface Action {
  readonly call: string
  /**
   * A `change` of users, roles or the cluster is always audited, a `read` or `write` only if the
   * node is configured so, and `other` calls only when they are refused.
   */
  readonly category: 'read' | 'write' | 'change' | 'other'
  /** If this is empty, every authenticated caller may make the call. */
  readonly needs: readonly Need[]
  /** Whether visitors are refused, whatever their prefixes. */
  readonly excludesVisitors?: boolean
  /** Set if the call is a part of a scan of all partitions: how many of them it reads. */
  readonly scannedPartitions?: number | undefined
  /** The longest TTL that the call gives to a lock. */
  readonly lockTtlMs?: number
  /** What a `change` does, for the audit log. It must contain no secret. */
  readonly details?: Readonly<Record<string, unknown>>
  /** The encoded Redis commands of the call. `Caller.withKeys` finds their keys. */
  readonly redisBody?: Uint8Array
  /** The writes of the call. Each needs the permissions of its own `writeAction`. */
  readonly batch?: WriteBatch
  /** Whether it deletes keys that it does not name; see `Caller.declines`. */
  readonly isClearStep?: true
}

export type SpanTarget = { readonly key: Uint8Array } | { readonly prefix: Uint8Array } | KeySpan

/** What a visitor may read besides the prefixes of its role. */
export interface FurtherReads {
  /** Single keys, without the keys that begin with them. */
  readonly keys: readonly Uint8Array[]
  /** These count only as far as `issuer` may read them. */
  readonly rows: GrantedRows | undefined
  readonly issuer: Permissions
}

const QUOTED_LENGTH_MAX = 200
const KEY_NEED = new RegExp(
  ' lacks the (read|write) permission on a prefix of the key ' +
    String.raw`(?:"((?:[ !#-[\]-\uffff]|\\["\\bfnrt]|\\u[\da-f]{4})*?)|0x((?:[\da-f]{2})*))` +
    String.raw`("|(?:\\\w*)?…|)$`
)

/** The union of the permissions of some roles. A check is a binary search over the prefixes. */
export class Permissions {
  readonly roles: readonly Omit<Role, 'name'>[]
  /** The lowest rate of any role. */
  readonly rate: number | undefined
  readonly #isAdmin: boolean
  readonly #isMonitor: boolean
  readonly #spans: Readonly<Record<KeyPermission, readonly KeySpan[]>>
  readonly #further: FurtherReads | undefined

  constructor(roles: readonly Omit<Role, 'name'>[], further?: FurtherReads) {
    const spans = (permission: KeyPermission, keys: readonly Uint8Array[] = []) =>
      unionOf([
        ...roles.flatMap((role) => role[permission]).map(spanOfPrefix),
        ...keys.map((key) => ({ start: key, end: keyAfter(key) }))
      ])
    this.roles = roles
    this.#further = further
    this.rate = roles.flatMap(({ rate }) => rate ?? []).sort((a, b) => a - b)[0]
    this.#isAdmin = roles.some(({ admin }) => admin)
    this.#isMonitor = roles.some(({ monitor }) => monitor)
    this.#spans = { read: spans('read', further?.keys), write: spans('write'), lock: spans('lock') }
  }

  allows(need: Need): boolean {
    return this.#allowsByRole(need) || this.#allowsByRows(need)
  }

  #allowsByRows(need: Need): boolean {
    if (this.#further?.rows === undefined) return false
    if (need.permission !== 'read') return false
    const { rows, issuer } = this.#further
    const span = spanOf(need)
    // A range may continue in the next prefix, as those of consecutive integers are adjacent.
    for (let key: Uint8Array | undefined = span.start; key !== undefined;) {
      const own: KeySpan | undefined = spanAt(this.#spans.read, key) ?? rows.spanAt(key)
      if (own && endsWithin(span.end, own)) return issuer.allows({ permission: 'read', span })
      key = own?.end
    }
    return false
  }

  #allowsByRole(need: Need): boolean {
    if (this.#isAdmin) return need.permission !== 'node'
    if ('key' in need) return spanAt(this.#spans[need.permission], need.key) !== undefined
    if ('span' in need) return covers(this.#spans[need.permission], need.span)
    return need.permission === 'monitor' && this.#isMonitor
  }

  /** The parts of `span` that a user may read, in order. */
  readableParts(span: KeySpan): readonly KeySpan[] {
    if (this.#isAdmin) return [span]
    return this.#spans.read.flatMap((own) => {
      const start = compareBytes(own.start, span.start) > 0 ? own.start : span.start
      const end = endsWithin(own.end, span) ? own.end : span.end
      return end === undefined || compareBytes(start, end) < 0 ? { start, end } : []
    })
  }
}

export const ADMIN_PERMISSIONS = new Permissions([
  { read: [], write: [], lock: [], monitor: true, admin: true }
])

const spanOf = (need: { readonly key: Uint8Array } | { readonly span: KeySpan }): KeySpan =>
  'span' in need ? need.span : { start: need.key, end: keyAfter(need.key) }

/** Returns sorted spans that neither overlap nor touch. */
function unionOf(parts: readonly KeySpan[]): readonly KeySpan[] {
  const spans: KeySpan[] = []
  for (const next of parts.toSorted((a, b) => compareBytes(a.start, b.start))) {
    const last = spans.at(-1)
    if (last === undefined || !endsWithin(next.start, last)) spans.push(next)
    else if (!endsWithin(next.end, last)) spans[spans.length - 1] = { ...last, end: next.end }
  }
  return spans
}

function endsWithin(end: Uint8Array | undefined, span: KeySpan): boolean {
  return span.end === undefined || (end !== undefined && compareBytes(end, span.end) <= 0)
}

function covers(spans: readonly KeySpan[], { start, end }: KeySpan): boolean {
  const span = spanAt(spans, start)
  return span !== undefined && endsWithin(end, span)
}

function spanAt(spans: readonly KeySpan[], key: Uint8Array): KeySpan | undefined {
  const after = indexOfFirst(spans, ({ start }) => compareBytes(start, key) > 0)
  if (after === 0) return undefined
  const span = spans[after - 1] as KeySpan
  return span.end === undefined || compareBytes(key, span.end) < 0 ? span : undefined
}

/** Recognizes a span that consists of one key, or of the keys with one prefix. */
export function targetOf({ start, end }: KeySpan): SpanTarget {
  const prefixEnd = spanOfPrefix(new Uint8Array(start)).end
  if (end === undefined) return prefixEnd === undefined ? { prefix: start } : { start, end }
  if (equalBytes(end, keyAfter(start))) return { key: start }
  return prefixEnd !== undefined && equalBytes(end, prefixEnd) ? { prefix: start } : { start, end }
}

/** Describes `need` for a refusal. Uses only what the caller sent, so it reveals no stored data. */
export function describeNeed(need: Need): string {
  const permission = `the ${need.permission} permission`
  const rows = ('key' in need || 'span' in need) && describeRows(spanOf(need), quote)
  if (rows) return `${permission} on ${rows}`
  const target = 'span' in need ? targetOf(need.span) : need
  if ('key' in target) return `${permission} on a prefix of the key ${quote(target.key)}`
  if ('prefix' in target) {
    const all = target.prefix.length === 0 ? ' (all keys)' : ''
    return `${permission} on the prefix ${quote(target.prefix)}${all}`
  }
  if (!('start' in target)) return permission
  const end = target.end === undefined ? 'the end' : quote(target.end)
  return `${permission} on the whole range from ${quote(target.start)} to ${end}`
}

/**
 * Finds the need of one key in the text of a refusal. If the text has only the beginning of a long
 * key, the need is for that prefix.
 */
export function needIn(
  refusal: string
): (Need & { readonly permission: KeyPermission }) | undefined {
  const [, name, text, digits, cut] = KEY_NEED.exec(refusal) ?? []
  if (name === undefined) return undefined
  const permission = name as KeyPermission
  const key = text === undefined ? Buffer.from(digits ?? '', 'hex') : utf8(JSON.parse(`"${text}"`))
  return cut === '"' || cut === ''
    ? { permission, key }
    : { permission, span: spanOfPrefix(new Uint8Array(key)) }
}

/** Whether the text of a refusal names `need`. A leader's Redis reply has nothing but that text. */
export function isRefusalOf(refusal: string, need: Need): boolean {
  return refusal.endsWith(describeNeed(need))
}

function quote(key: Uint8Array): string {
  const text = utf8Text(key)
  const quoted = text === undefined ? `0x${hex(key)}` : JSON.stringify(text)
  if (quoted.length <= QUOTED_LENGTH_MAX) return quoted
  return `${quoted.slice(0, QUOTED_LENGTH_MAX).toWellFormed()}…`
}
