import { type Failure, KeyMeshError } from '../../../base/protocol/errors.ts'
import { resolveTypedTime } from '../../../client/keys/typed-time.ts'
import type { At } from '../../../client/operations/moments/moment-cursor.ts'
import { type Backend, NO_MAP, type Source } from '../../backend/backend.ts'
import { contextOf } from '../../backend/client.ts'
import { BadRequest } from '../bad-request.ts'
import { failureOfError } from '../response.ts'

interface Start {
  readonly from?: string
  readonly since?: string
  readonly initial?: boolean
}

interface MomentQuery {
  readonly name: 'since' | 'until'
  /** The value of that parameter. */
  readonly text: string | undefined
  readonly timeoutMs: number
  readonly onUpdate: () => void
}

/** An EventSource reconnects to its first URL, so the header replaces both parameters. */
export function startOf(query: Start, lastEventId: string | undefined): Omit<Start, 'initial'> {
  if (query.since !== undefined && (query.from !== undefined || query.initial))
    throw new BadRequest('since cannot be combined with from or initial')
  return lastEventId === undefined ? query : { from: lastEventId }
}

/** Opens a source once its time is known. A duration needs the clock of the cluster. */
export function openAt<Item>(
  backend: Backend,
  { name, text, timeoutMs, onUpdate }: MomentQuery,
  open: (at: At | undefined) => Source<Item> | undefined
): Source<Item> | undefined {
  if (text === undefined) return open(undefined)
  const map = backend.map()
  if (map === undefined) return undefined
  const closed = new AbortController()
  const { signal } = closed
  let source: Source<Item> | undefined
  let refusal: Failure | undefined
  const onTime = (at: At): void => {
    if (signal.aborted) return
    source = open(at)
    if (source === undefined) refusal = NO_MAP
    else source.start()
    onUpdate()
  }
  const onError = (error: unknown): void => {
    if (signal.aborted) return
    if (!(error instanceof KeyMeshError)) throw error
    refusal = failureOfError(error)
    onUpdate()
  }
  const query = { map, timeoutMs, signal, name, text }
  return {
    start: () => void resolveTypedTime(contextOf(backend), query).then(onTime, onError),
    take: () => source?.take(),
    get failure() {
      return refusal ?? source?.failure
    },
    get isComplete() {
      return source?.isComplete === true
    },
    close: () => {
      closed.abort()
      source?.close()
    }
  }
}
