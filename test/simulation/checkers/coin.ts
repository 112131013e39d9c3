/**
 * An operation on a single coin that moves between keys and counts its moves. For a read (`look`),
 * `moves` has the count from each key that held a coin. For a move, it is the new count.
 */
export type CoinEvent =
  | {
      readonly type: 'look'
      readonly client: string
      readonly called: number
      readonly returned: number
      readonly moves: readonly number[]
    }
  | {
      readonly type: 'move'
      readonly client: string
      readonly called: number
      /** Undefined only if the outcome is unknown. */
      readonly returned: number | undefined
      readonly moves: number
      readonly outcome: 'ok' | 'failed' | 'unknown'
    }

interface Observation {
  readonly at: number
  readonly moves: number
}

/**
 * Returns the first violation, if any. The last event must be a final read. Moves are numbered
 * consecutively, so every completed operation sets a lower bound for later operations.
 */
export function checkCoin(events: readonly CoinEvent[]): string | undefined {
  return (
    findDuplicateCoin(events) ??
    findDuplicateMove(events) ??
    findStaleEvent(events) ??
    findWrongCount(events)
  )
}

function findDuplicateCoin(events: readonly CoinEvent[]): string | undefined {
  const seen = events.find(({ type, moves }) => type === 'look' && (moves as number[]).length > 1)
  return seen === undefined ? undefined : `${describeEvent(seen)} found the coin in several keys`
}

function findDuplicateMove(events: readonly CoinEvent[]): string | undefined {
  const movesByNumber = new Map<number, CoinEvent>()
  for (const event of events) {
    if (event.type !== 'move' || event.outcome !== 'ok') continue
    const other = movesByNumber.get(event.moves)
    if (other !== undefined)
      return `${describeEvent(other)} and ${describeEvent(event)} are the same move`
    movesByNumber.set(event.moves, event)
  }
  return undefined
}

/** Finds an operation that saw a lower count than one that returned before it began. */
function findStaleEvent(events: readonly CoinEvent[]): string | undefined {
  const known: Observation[] = []
  for (const event of events) {
    const at = event.returned
    if (at !== undefined && isAcknowledged(event)) known.push({ at, moves: countOf(event) })
  }
  known.sort((a, b) => a.at - b.at)
  const begun = events.filter(isAcknowledged).sort((a, b) => a.called - b.called)
  let next = 0
  let least = 0
  for (const event of begun) {
    for (; (known[next]?.at ?? Number.POSITIVE_INFINITY) < event.called; next++) {
      least = Math.max(least, known[next]?.moves ?? 0)
    }
    const moves = countOf(event)
    if (moves < least || (event.type === 'move' && moves === least)) {
      return `${describeEvent(event)} comes after move ${least} was seen`
    }
  }
  return undefined
}

/** The final count must lie between the acknowledged moves and all possibly applied moves. */
function findWrongCount(events: readonly CoinEvent[]): string | undefined {
  const last = events.at(-1)
  if (last?.type !== 'look') return 'the history does not end with a read'
  const of = (outcome: string): number =>
    events.filter((event) => event.type === 'move' && event.outcome === outcome).length
  const [ok, unknown, moves] = [of('ok'), of('unknown'), countOf(last)]
  if (moves >= ok && moves <= ok + unknown) return undefined
  return `final read ${describeEvent(last)}: ${ok} moves were acknowledged, ${unknown} unknown`
}

const isAcknowledged = (event: CoinEvent): boolean =>
  event.type === 'look' || event.outcome === 'ok'

/** A missing coin counts as zero moves. */
function countOf({ moves }: CoinEvent): number {
  return typeof moves === 'number' ? moves : Math.max(0, ...moves)
}

const describeEvent = ({ type, client, called, returned, moves }: CoinEvent): string =>
  `${client} [${called}, ${returned ?? '…'}] ${type} ${moves}`
