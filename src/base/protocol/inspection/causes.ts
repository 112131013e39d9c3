export const CAUSE_KINDS = ['key', 'tag', 'table', 'queue', 'redis-database'] as const

/** What binds keys to one partition. The name has one character per byte. */
export interface Cause {
  readonly kind: (typeof CAUSE_KINDS)[number]
  readonly name: string
}

export const CAUSE_LABELS: Readonly<Record<Cause['kind'], string>> = {
  key: 'key',
  tag: 'tag',
  table: 'table',
  queue: 'queue',
  'redis-database': 'Redis database'
}

const NAME_BYTES_MAX = 128

/** Recognizes the keys of the layers by their form. `key` has one character per byte. */
export function causeOfKey(key: string): Cause {
  const named = (kind: Cause['kind'], name: string): Cause => ({
    kind,
    name: name.slice(0, NAME_BYTES_MAX)
  })
  const [, before = '', tag] = /^([^{]*)\{([^}]+)\}/.exec(key) ?? []
  if (tag === undefined) return named('key', key)
  const database = before === '' ? /^redis:(\d+)$/.exec(tag)?.[1] : undefined
  if (database !== undefined) return named('redis-database', database)
  if (before.endsWith('queue/')) return named('queue', tag)
  const table = /^(.+)\.\d+$/.exec(tag)?.[1]
  return table && before.includes(`/${table}/`) ? named('table', table) : named('tag', tag)
}

export const isSameCause = (a: Cause | undefined, b: Cause | undefined): boolean =>
  a?.kind === b?.kind && a?.name === b?.name

/**
 * An amount, and what may have caused most of it. This is Boyer and Moore's majority vote with
 * weights, so it needs constant space, and parts can be added in any order.
 */
export interface Attributed {
  readonly amount: number
  readonly cause?: Cause | undefined
  /** At least so much stems from `cause`. */
  readonly lead: number
}

export const NOTHING: Attributed = { amount: 0, lead: 0 }

export function addAttributed(a: Attributed, b: Attributed): Attributed {
  const lead = isSameCause(a.cause, b.cause) ? a.lead + b.lead : Math.abs(a.lead - b.lead)
  return { amount: a.amount + b.amount, cause: a.lead >= b.lead ? a.cause : b.cause, lead }
}

/** Finds a cause of 60% or more, and never one of less than 20%. */
export const mainCauseOf = ({ amount, cause, lead }: Attributed): Cause | undefined =>
  5 * lead >= amount ? cause : undefined
