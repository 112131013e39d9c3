import type { Random } from '../../../../src/base/platform/random.ts'
import type { Add, SetKind, SetRead } from '../../../support/checkers/set/set.ts'

export interface SetShape {
  readonly kind: SetKind
  readonly clients: number
  readonly operations: number
  readonly unknownPercent: number
  readonly failedPercent: number
}

interface Adding {
  readonly type: 'add'
  readonly add: Add
  /** When the add takes effect; undefined if it never does. */
  readonly at: number | undefined
}

interface Reading {
  readonly type: 'read'
  readonly client: string
  readonly called: number
  readonly returned: number
}

/**
 * Generates a correct history. An add takes effect between its call and its return, or at any time
 * after its call if its outcome is unknown. A list is read at one instant; separate keys are each
 * read at their own instant.
 */
export function correctSet(
  random: Random,
  shape: SetShape
): { readonly adds: Add[]; readonly reads: SetRead[] } {
  const busyTo = new Array<number>(shape.clients).fill(0)
  const drawn: (Adding | Reading)[] = []
  for (let i = 0; i < shape.operations; i++) {
    const at = random.below(shape.clients)
    const called = (busyTo[at] as number) + random.below(4)
    const returned = called + random.below(12)
    busyTo[at] = returned
    const client = `c${at}`
    drawn.push(
      random.below(3) === 0
        ? { type: 'read', client, called, returned }
        : draw(random, shape, { client, element: `e${i}`, called, returned })
    )
  }
  const adding = drawn.filter((one) => one.type === 'add')
  const reading = drawn.filter((one) => one.type === 'read')
  return {
    adds: adding.map(({ add }) => add),
    reads: reading.map((read) => readSet(random, shape.kind, read, adding))
  }
}

function draw(
  random: Random,
  { unknownPercent, failedPercent }: SetShape,
  add: Pick<Add, 'client' | 'element' | 'called'> & { readonly returned: number }
): Adding {
  const status = random.below(100)
  const { called, returned } = add
  // Fractional times make ties between adds unlikely.
  const instant = (from: number, length: number): number =>
    from + (length * random.below(1_000_000)) / 1_000_000
  if (status < unknownPercent) {
    const at = random.below(2) === 0 ? undefined : instant(called, 100)
    return { type: 'add', add: { ...add, returned: undefined, outcome: 'unknown' }, at }
  }
  if (status < unknownPercent + failedPercent) {
    return { type: 'add', add: { ...add, outcome: 'failed' }, at: undefined }
  }
  return { type: 'add', add: { ...add, outcome: 'ok' }, at: instant(called, returned - called) }
}

function readSet(
  random: Random,
  kind: SetKind,
  { client, called, returned }: Reading,
  adding: readonly Adding[]
): SetRead {
  const instant = (): number => called + ((returned - called) * random.below(1_000_000)) / 1_000_000
  const one = instant()
  const queried =
    kind === 'keys' && random.below(2) === 0
      ? adding.filter(() => random.below(2) === 0)
      : undefined
  const present = (queried ?? adding).filter(
    ({ at }) => at !== undefined && at <= (kind === 'list' ? one : instant())
  )
  present.sort((a, b) => (a.at ?? 0) - (b.at ?? 0))
  const elements = present.map(({ add }) => add.element)
  const read = { client, called, returned, elements }
  return queried === undefined
    ? read
    : { ...read, queried: new Set(queried.map(({ add }) => add.element)) }
}
