import type { Random } from '../../../../src/base/platform/random.ts'
import type {
  ReadGuarantee,
  SessionOperation
} from '../../../support/checkers/register/follower-reads.ts'
import type { Outcome } from '../../../support/checkers/register/linearizable.ts'
import type { Answer, Call } from '../../../support/checkers/register/register.ts'
import { Store } from './generated.ts'

interface PlannedOperation {
  readonly client: string
  readonly called: number
  readonly returned: number
  readonly call: Call
  readonly guarantee: ReadGuarantee | undefined
  readonly status: 'ok' | 'failed' | 'unknown'
  /** When the operation takes effect; undefined if it never does. */
  readonly at: number | undefined
}

const STALENESS_MS_MAX = 40

/**
 * Generates a correct history of one key with lagging replicas. A write takes effect between its
 * call and its return, or later if its outcome is unknown. A session read sees a state no older
 * than its session has seen. An eventual read sees a state within its reported staleness.
 */
export function correctFollowerReads(
  random: Random,
  clients: number,
  operations: number
): SessionOperation[] {
  const store = new Store(random)
  const drawn = draw(random, store, { clients, operations })
  const effects = drawn
    .filter(({ at, guarantee }) => at !== undefined && guarantee === undefined)
    .sort((a, b) => (a.at ?? 0) - (b.at ?? 0))
  const answers = new Map<PlannedOperation, Answer>()
  const shown: { readonly at: number; readonly answer: Answer }[] = []
  for (const effect of effects) {
    answers.set(effect, store.apply(effect.call))
    shown.push({ at: effect.at ?? 0, answer: store.apply({ type: 'get' }) })
  }
  const shownAt = (at: number): Answer =>
    shown.findLast((one) => one.at <= at)?.answer ?? { type: 'absent' }
  return drawn.map((one) => {
    const answer = one.guarantee === undefined ? answers.get(one) : shownAt(one.at ?? 0)
    return toOperation(one, answer)
  })
}

function draw(
  random: Random,
  store: Store,
  { clients, operations }: { readonly clients: number; readonly operations: number }
): PlannedOperation[] {
  const free = new Array<number>(clients).fill(0)
  /** The time of the newest state that each session has seen. */
  const sessionTimes = new Array<number>(clients).fill(0)
  const drawn: PlannedOperation[] = []
  for (let i = 0; i < operations; i++) {
    const clientIndex = random.below(clients)
    const called = (free[clientIndex] as number) + random.below(5)
    const returned = called + 1 + random.below(10)
    free[clientIndex] = returned
    const call = store.choose()
    const guarantee = call.type === 'get' ? drawGuarantee(random) : undefined
    const status = call.type === 'get' ? 'ok' : drawStatus(random)
    const from =
      guarantee === undefined
        ? called
        : guarantee.consistency === 'session'
          ? (sessionTimes[clientIndex] as number)
          : called - guarantee.stalenessMs
    const at =
      status === 'ok' ? instant(random, from, returned) : lateEffectTime(random, called, status)
    if (status === 'ok' && at !== undefined)
      sessionTimes[clientIndex] = Math.max(sessionTimes[clientIndex] as number, at)
    drawn.push({ client: `c${clientIndex}`, called, returned, call, guarantee, status, at })
  }
  return drawn
}

function drawGuarantee(random: Random): ReadGuarantee | undefined {
  const kind = random.below(3)
  if (kind === 0) return undefined
  return kind === 1
    ? { consistency: 'session', stalenessMs: 0 }
    : { consistency: 'eventual', stalenessMs: random.below(STALENESS_MS_MAX) }
}

function drawStatus(random: Random): PlannedOperation['status'] {
  const drawn = random.below(10)
  return drawn === 0 ? 'unknown' : drawn === 1 ? 'failed' : 'ok'
}

const instant = (random: Random, from: number, to: number): number =>
  from + ((to - from) * random.below(1_000_000)) / 1_000_000

const lateEffectTime = (
  random: Random,
  called: number,
  status: PlannedOperation['status']
): number | undefined =>
  status === 'unknown' && random.below(2) === 0 ? instant(random, called, called + 50) : undefined

function toOperation(
  { client, called, returned, call, guarantee, status }: PlannedOperation,
  answer?: Answer
): SessionOperation {
  const outcome: Outcome =
    status === 'ok' && answer !== undefined
      ? { type: 'ok', answer }
      : { type: status === 'failed' ? 'failed' : 'unknown' }
  const operation = {
    client,
    session: client,
    key: 'k',
    called,
    returned: outcome.type === 'unknown' ? undefined : returned,
    call,
    outcome
  }
  return guarantee === undefined ? operation : { ...operation, guarantee }
}
