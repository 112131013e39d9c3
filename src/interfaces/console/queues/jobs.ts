import type { JsonKey, ListedQueue } from '../../../base/protocol/inspection/api.ts'
import { dueTimeOf } from '../../../layers/queue/job-id.ts'
import { type ByteString, encodeText } from '../text/bytes.ts'
import { clock, dateTime, duration } from '../text/format.ts'

export type QueueName = Pick<ListedQueue, 'prefix' | 'name'>

/** A pending job, or a dead letter, which has no `state`. */
export interface ListedJob {
  readonly id: string
  readonly value: JsonKey
  readonly state?: string
  readonly attempts?: number
  readonly dueIn?: number
  readonly error?: string
  readonly stack?: string
}

export interface JobPage {
  readonly entries: readonly ListedJob[]
  readonly next?: string
}

export const keysOf = ({ prefix, name }: QueueName): ByteString =>
  encodeText(`${prefix}queue/{${name}}/`)

export const pathOf = ({ name }: QueueName, call: 'jobs' | 'dead' | 'retry'): string =>
  `/v1/queues/${encodeURIComponent(name)}/${call}`

export const stateOf = ({ state = 'dead', dueIn }: ListedJob): string =>
  dueIn === undefined ? state : `due in ${duration(dueIn, 1)}`

/** When the job was first due, in the viewer's time zone. */
export function timeOf({ id }: ListedJob): string | undefined {
  const time = dueTimeOf(id)
  return time === undefined ? undefined : dateTime(time) + clock(time).slice(-3)
}
