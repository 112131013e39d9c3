import type { ByteString, Reply } from '../../../../client/redis/reply.ts'
import { commandName, fail, int64, oneOf } from '../arguments.ts'
import { type Args, type Definition, reads, writes } from '../definition.ts'
import type { Keyspace } from '../keyspace.ts'
import { isInt64 } from '../numbers.ts'

/** The ways to give an expiry time, named as in SET: seconds or ms, from now or as Unix time. */
export const EXPIRY_FORMS = ['ex', 'px', 'exat', 'pxat'] as const

export type ExpiryForm = (typeof EXPIRY_FORMS)[number]

export const EXPIRY_COMMANDS: readonly Definition[] = [
  writes('expire', -3, (db, args) => expire(db, args, 'ex')),
  writes('pexpire', -3, (db, args) => expire(db, args, 'px')),
  writes('expireat', -3, (db, args) => expire(db, args, 'exat')),
  writes('pexpireat', -3, (db, args) => expire(db, args, 'pxat')),
  reads('ttl', 2, (db, [, key]) => readExpiry(db, key, 'ex')),
  reads('pttl', 2, (db, [, key]) => readExpiry(db, key, 'px')),
  reads('expiretime', 2, (db, [, key]) => readExpiry(db, key, 'exat')),
  reads('pexpiretime', 2, (db, [, key]) => readExpiry(db, key, 'pxat')),
  writes('persist', 2, (db, [, key]) => Number(persist(db, key)))
]

/** Whether an expiry time may be replaced. The `current` one is infinite if there is none. */
export const EXPIRY_CONDITIONS = {
  nx: (current) => current === Infinity,
  xx: (current) => current < Infinity,
  gt: (current, next) => next > current,
  lt: (current, next) => next < current
} satisfies Record<string, (current: number, next: number) => boolean>

export const unitMs = (form: ExpiryForm): number => (form.startsWith('ex') ? 1000 : 1)
/** The cluster time from which the amounts of `form` count. */
export const originMs = (db: Keyspace, form: ExpiryForm): number =>
  form.endsWith('at') ? -db.clockOffsetMs : db.nowMs

/** Parses an expiry time that must be above 0, and returns it as cluster time. */
export function positiveExpiry(
  db: Keyspace,
  args: Args,
  form: ExpiryForm,
  text: ByteString
): number {
  const amount = int64(text)
  return (amount > 0n ? toClusterTime(db, form, amount) : undefined) ?? failExpiry(args)
}

/** Sets the key's expiry time, or deletes the key if that time has passed. */
export function expireAt(db: Keyspace, key: ByteString, expiresAtMs: number): void {
  if (expiresAtMs <= db.nowMs) {
    db.remove(key)
    return
  }
  db.setExpiry(key, expiresAtMs)
  db.changed(key, 'generic', 'expire')
}

export function persist(db: Keyspace, key: ByteString): boolean {
  if (db.expiresAtMs(key) === undefined) return false
  db.setExpiry(key, undefined)
  db.changed(key, 'generic', 'persist')
  return true
}

/** Returns undefined on a 64-bit overflow. Times after 2^53 ms, in 285,000 years, are capped. */
export function toClusterTime(db: Keyspace, form: ExpiryForm, amount: bigint): number | undefined {
  const amountMs = amount * BigInt(unitMs(form))
  const time = amountMs + BigInt(originMs(db, form))
  if (!isInt64(amountMs) || !isInt64(time + BigInt(db.clockOffsetMs))) return undefined
  return Math.min(Number(time), Number.MAX_SAFE_INTEGER - Math.max(0, db.clockOffsetMs))
}

export function failExpiry(args: Args): never {
  return fail(`ERR invalid expire time in '${commandName(args)}' command`)
}

function expire(db: Keyspace, args: Args, form: ExpiryForm): Reply {
  const [, key, amount, ...options] = args
  const conditions = options.map((option) =>
    oneOf(option, ['nx', 'xx', 'gt', 'lt'], `ERR Unsupported option ${option}`)
  )
  if (conditions.includes('nx') && conditions.some((condition) => condition !== 'nx')) {
    fail('ERR NX and XX, GT or LT options at the same time are not compatible')
  }
  if (conditions.includes('gt') && conditions.includes('lt')) {
    fail('ERR GT and LT options at the same time are not compatible')
  }
  const next = toClusterTime(db, form, int64(amount)) ?? failExpiry(args)
  if (!db.has(key)) return 0
  const current = db.expiresAtMs(key) ?? Infinity
  if (!conditions.every((condition) => EXPIRY_CONDITIONS[condition](current, next))) return 0
  expireAt(db, key, next)
  return 1
}

function readExpiry(db: Keyspace, key: ByteString, form: ExpiryForm): Reply {
  if (!db.has(key)) return -2
  const expiresAtMs = db.expiresAtMs(key)
  if (expiresAtMs === undefined) return -1
  return Math.round(Math.max(expiresAtMs - originMs(db, form), 0) / unitMs(form))
}
