import { unreachable } from '../../base/platform/assert.ts'
import type { Progress } from '../../layers/sealed-cluster/align.ts'
import type { FollowEvent } from '../../layers/standby/follow.ts'
import { printMessage } from '../output.ts'
import { formatProgress, isoTime } from '../progress.ts'
import type { Invocation } from '../result.ts'
import { escapeControls } from '../table.ts'

const REPEAT_MS = {
  progress: 5_000,
  trouble: 30_000,
  moment: 60_000,
  waiting: Infinity,
  aligning: 0
}
const ALIGNING = {
  first: 'copying all keys',
  incomplete: 'the standby is incomplete; comparing all keys',
  compacted: "the source's history does not lead on from the standby's moment; comparing all keys"
}

/** Prints a line when the state of a copier changes, and now and then while that lasts. */
export class CopierReport {
  readonly #print: (text: string, fields: object) => void
  #state = ''
  #stateSince = 0
  readonly #printedAt = { trouble: -Infinity, other: -Infinity }

  constructor(print: (text: string, fields: object) => void) {
    this.#print = print
  }

  readonly onProgress = (progress: Progress): void =>
    this.onEvent({ type: 'progress', ...progress })

  readonly onEvent = (event: FollowEvent): void => {
    const now = performance.now()
    const state = event.type === 'progress' ? event.phase : event.type
    // Trouble with the users can last while steps succeed.
    const kind = event.type === 'trouble' ? 'trouble' : 'other'
    const isNew = state !== this.#state && kind === 'other'
    if (!isNew && now < this.#printedAt[kind] + REPEAT_MS[event.type]) return
    if (isNew) this.#stateSince = now
    this.#state = state
    this.#printedAt[kind] = now
    const fields = event.type === 'moment' ? { type: 'moment', time: event.cursor.time } : event
    this.#print(describe(event, now - this.#stateSince), fields)
  }
}

/** For a command whose standard output is its result. */
export const noticesOf = ({ connection }: Invocation): CopierReport =>
  new CopierReport((text) => connection.isQuiet || printMessage(text))

function describe(event: FollowEvent, elapsedMs: number): string {
  switch (event.type) {
    case 'aligning':
      return ALIGNING[event.why]
    case 'progress': {
      const { phase, keys, total } = event
      return formatProgress(
        phase,
        { keys, bytes: 0, fraction: keys / Math.max(1, total) },
        elapsedMs
      )
    }
    case 'moment':
      return `following; the standby shows ${isoTime(event.cursor.time)}`
    case 'waiting':
      return 'another copier is at work; this one takes over if that stops'
    case 'trouble':
      return escapeControls(event.message)
    default:
      return unreachable(event)
  }
}
