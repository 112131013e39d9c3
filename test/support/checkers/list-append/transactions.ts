/** A step reads a whole list or appends one element to it. */
export type Step =
  | { readonly type: 'read'; readonly key: string; readonly elements: readonly string[] }
  | { readonly type: 'append'; readonly key: string; readonly element: string }

/**
 * A transaction as its client saw it. Keys hold lists, an absent key is an empty list, and elements
 * are unique per key. A plain read or append has one step; an append by compare-and-set has two,
 * the read and the append. Times come from one monotonic clock. A transaction called at the same
 * time as another returns is concurrent with it.
 */
export interface Transaction {
  readonly client: string
  readonly called: number
  /** Ignored, and possibly undefined, if the outcome is unknown. */
  readonly returned: number | undefined
  /**
   * See `Outcome` in register/linearizable.ts. The reads of a failed transaction are ignored. The
   * reads of an unknown transaction are checked if one of its appends was read, so they must come
   * from the attempt whose outcome is unknown, or be omitted.
   */
  readonly outcome: 'ok' | 'failed' | 'unknown'
  /** In execution order. A read sees the transaction's earlier appends. */
  readonly steps: readonly Step[]
}

/** A report shows only the end of a longer list. */
const ELEMENTS_SHOWN_MAX = 8

export const describeTransaction = ({ client, called, returned, outcome }: Transaction): string =>
  `${client} [${called}, ${outcome === 'unknown' ? '…' : returned}]`

export function describeList(elements: readonly string[]): string {
  const shown = elements.slice(-ELEMENTS_SHOWN_MAX)
  return `[${shown.length < elements.length ? '… ' : ''}${shown.join(' ')}]`
}

// The text format of a history, one transaction per line:
//
//   a 0-1 x[] x+1 y[2 3]     reads x as empty, appends 1 to x, reads y as 2 3
//   a 0-  x+1 ?              the outcome is unknown
//   a 0-1 x+1 !              failed without effect

const LINE = /^(\w+) (\d+)-(\d*) +(\w.*?)( [?!])?$/
const STEP = /(\w+)(?:\+(\w+)|\[([\w ]*)\])( +|$)/y

/** Throws on an invalid line. */
export function parseTransactions(text: string): Transaction[] {
  return text
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '')
    .map(parseLine)
}

function parseLine(line: string): Transaction {
  const parts = LINE.exec(line)
  if (parts === null) throw new Error(`not a transaction: ${line}`)
  const [, client = '', called, returned, steps = '', suffix] = parts
  return {
    client,
    called: Number(called),
    returned: returned === '' ? undefined : Number(returned),
    outcome: suffix === undefined ? 'ok' : suffix === ' ?' ? 'unknown' : 'failed',
    steps: parseSteps(steps)
  }
}

function parseSteps(text: string): Step[] {
  const steps: Step[] = []
  STEP.lastIndex = 0
  while (STEP.lastIndex < text.length) {
    const step = STEP.exec(text)
    if (step === null) throw new Error(`not the steps of a transaction: ${text}`)
    const [, key = '', element, list = ''] = step
    if (element !== undefined) steps.push({ type: 'append', key, element })
    else steps.push({ type: 'read', key, elements: list.split(' ').filter((one) => one !== '') })
  }
  return steps
}
