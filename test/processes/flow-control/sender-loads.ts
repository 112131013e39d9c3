import { expect, onTestFinished } from 'vitest'
import { LimitedCluster } from './limited-cluster.ts'
import { command, type Part, replyOf, type SendOptions, send, times } from './senders.ts'

export const LARGE = Buffer.alloc(7_000_000, 'v')
export const VALUE = LARGE.subarray(0, 1_000_000)
export const OK = '+OK\r\n'
export const CLOSED = 'keymesh_input_closed_connections_total'

type Load = (cluster: LimitedCluster) => Promise<unknown>

type Limits = Partial<Record<'memoryBytes' | 'callMsMax', number | undefined>>

const onNodes = (count: number, load: Load, limits: Limits) => async (): Promise<void> => {
  const cluster = new LimitedCluster(limits.memoryBytes)
  onTestFinished(() => cluster[Symbol.asyncDispose]())
  await cluster.start(count)
  await cluster.withSmallCaller(async () => void (await load(cluster)), limits.callMsMax)
}
export const onOneNode = (load: Load, memoryBytes?: number) => onNodes(1, load, { memoryBytes })
export const onThreeNodes = (load: Load, callMsMax?: number) => onNodes(3, load, { callMsMax })

/** The connection stays open, because an idle one must not keep the memory of its last request. */
export async function redis(
  url: string,
  parts: Part[],
  reply = OK,
  options?: SendOptions
): Promise<void> {
  expect(await replyOf(send(url, parts, options), reply.split('\r\n').length - 1)).toBe(reply)
}

export const sets = (url: string, count: number, options?: SendOptions) =>
  times(count, (i) => redis(url, command('SET', `k${i}`, LARGE), OK, options))
