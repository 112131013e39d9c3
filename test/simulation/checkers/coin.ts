/**
 * What somebody did with the one coin. `moves` counts how often it was moved: of a look, as each
 * place showed it that held a coin; of a move, what it made of the count.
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
 * What is wrong with `events`; undefined: nothing. The last of them is a look at the end of all.
 * Moves form one chain: each names its place in it, so that everything that returned bounds from
 * below what may be seen, or made, after it.
 */
export function checkCoin(events: readonly CoinEvent[]): string | undefined {
  return findDuplicateCoin(events) ?? findDuplicateMove(events) ?? findStaleEvent(events) ?? findWrongCount(events)
}

/** The coin lay in two places at once. */
function findDuplicateCoin(events: readonly CoinEvent[]): string | undefined {
  const seen = events.find(({ type, moves }) => type === 'look' && (moves as number[]).length > 1)
  return seen === undefined ? undefined : `${describeEvent(seen)} shows it in several places`
}

/** Two moves took it from the same place in the chain. */
function findDuplicateMove(events: readonly CoinEvent[]): string | undefined {
  const movesByNumber = new Map<number, CoinEvent>()
  for (const event of events) {
    if (event.type !== 'move' || event.outcome !== 'ok') continue
    const other = movesByNumber.get(event.moves)
    if (other !== undefined) return `${describeEvent(other)} and ${describeEvent(event)} are the same move`
    movesByNumber.set(event.moves, event)
  }
  return undefined
}

/** Something was older than what was known when it began. */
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

/** The chain is longer than what was asked for, or shorter than what was done. */
function findWrongCount(events: readonly CoinEvent[]): string | undefined {
  const last = events.at(-1)
  if (last?.type !== 'look') return 'nobody looked in the end'
  const of = (outcome: string): number =>
    events.filter((event) => event.type === 'move' && event.outcome === outcome).length
  const [ok, unknown, moves] = [of('ok'), of('unknown'), countOf(last)]
  if (moves >= ok && moves <= ok + unknown) return undefined
  return `${describeEvent(last)} ends it, and ${ok} moves were made, ${unknown} maybe`
}

const isAcknowledged = (event: CoinEvent): boolean => event.type === 'look' || event.outcome === 'ok'

/** Where there is no coin it was never moved. */
function countOf({ moves }: CoinEvent): number {
  return typeof moves === 'number' ? moves : Math.max(0, ...moves)
}

const describeEvent = ({ type, client, called, returned, moves }: CoinEvent): string =>
  `${client} [${called}, ${returned ?? '…'}] ${type} ${moves}`
