import { utf8 } from '../../base/protocol/bytes.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import type { DeadLetter, Queue } from '../../layers/queue/api.ts'
import { escapeId, unescapeId } from '../../layers/queue/job-id.ts'
import { queue } from '../../layers/queue/queue.ts'
import { withClient } from '../connection.ts'
import { readValue } from '../input.ts'
import { formatCount } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation, type StreamedResult } from '../result.ts'
import { jsonList, lines, printItems } from '../streamed-output.ts'
import { formatBytes } from '../table.ts'

type Letter = DeadLetter<Uint8Array>

function withQueue<T>(
  { args: [name = ''], values, connection, signal }: Invocation,
  work: (jobs: Queue<Uint8Array, Uint8Array>, call: CallOptions) => Promise<T>
): Promise<T> {
  const prefix = (values.get('prefix') as string | undefined) ?? ''
  const call = { signal, timeout: connection.timeoutMs }
  return withClient(connection, signal, (kv) => work(queue(kv.namespace(prefix), name), call))
}

export async function add(invocation: Invocation): Promise<CommandResult> {
  const { args, values, signal } = invocation
  const delay = (values.get('delay') as number | undefined) ?? 0
  const value = await readValue(args[1] ?? '', signal)
  const key = values.get('key') as string | undefined
  const rerun = values.get('rerun') === true
  const id = await withQueue(invocation, (jobs, call) =>
    jobs.add(value, { ...call, delay, rerun, ...(key !== undefined && { key }) })
  )
  return doneWith({ id }, id)
}

export async function cancel(invocation: Invocation): Promise<CommandResult> {
  const [, key = ''] = invocation.args
  const cancelled = await withQueue(invocation, (jobs, call) => jobs.cancel(key, call))
  const plain = cancelled ? 'cancelled' : `no pending job has the key ${JSON.stringify(key)}`
  return doneWith({ cancelled }, plain, cancelled)
}

export async function retryAll(invocation: Invocation): Promise<CommandResult> {
  const retried = await withQueue(invocation, (jobs, call) => jobs.retryAll(call))
  return doneWith({ retried }, `retried ${formatCount(retried, 'dead letter')}`)
}

export async function counts(invocation: Invocation): Promise<CommandResult> {
  const result = await withQueue(invocation, (jobs, call) => jobs.counts(call))
  const plain = `${result.pending} pending (${result.delayed} delayed), ${result.dead} dead`
  return doneWith(result, plain)
}

export function dead(invocation: Invocation): Promise<StreamedResult> {
  const asJson = ({ id, value, error, stack }: Letter) =>
    JSON.stringify({ id: escapeId(id), value: jsonBytes(value), error, stack })
  const asText = ({ id, value, error }: Letter) =>
    [utf8(escapeId(id)), value, utf8(error)].map((field) => formatBytes(field)).join('\t')
  const format =
    invocation.values.get('json') === true ? jsonList('entries', asJson) : lines(asText)
  return withQueue(invocation, (jobs, call) => printItems(jobs.deadLetters(call), format))
}

export async function removeDead(
  method: 'retry' | 'discard',
  invocation: Invocation
): Promise<CommandResult> {
  const ids = invocation.args.slice(1)
  const missing: string[] = []
  await withQueue(invocation, async (jobs, call) => {
    for (const id of ids) if (!(await jobs[method](unescapeId(id), call))) missing.push(id)
  })
  const count = ids.length - missing.length
  const verb = method === 'retry' ? 'retried' : 'discarded'
  const notes = missing.map((id) => `\nthere is no dead letter ${JSON.stringify(id)}`)
  const plain = `${verb} ${formatCount(count, 'dead letter')}${notes.join('')}`
  return doneWith({ [verb]: count, missing }, plain, missing.length === 0)
}
