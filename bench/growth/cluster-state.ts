import { UserError } from '../../cluster/arguments.ts'
import type { ClusterStatus } from '../../src/base/protocol/inspection/api.ts'
import { sum } from '../load/results.ts'
import { type Endpoints, httpHeaders, TIMEOUT_MS } from './endpoints.ts'

/** Attempts of transactions that span partitions. */
export interface TransactionCounts {
  readonly started: number
  /** Committed without two-phase commit. */
  readonly oneEntry: number
  /** Taken over or forced to a decision. Several nodes may count the same transaction. */
  readonly recovered: number
  readonly aborted: number
}

/** Aborted attempts per committed transaction; NaN if none has committed. */
export function retriesOf({ started, aborted }: Pick<TransactionCounts, 'started' | 'aborted'>) {
  return started > aborted ? aborted / (started - aborted) : Number.NaN
}

export interface ClusterState extends TransactionCounts {
  /** Raft logs that hold partitions. */
  readonly logs: number
  /** Of each node. */
  readonly residentBytes: readonly number[]
}

export async function readClusterState(endpoints: Endpoints): Promise<ClusterState> {
  const { urls } = endpoints
  const [status, ...metrics] = await Promise.all([
    read(`${urls[0]}/v1/cluster`, endpoints),
    ...urls.map((url) => read(`${url}/metrics`, endpoints))
  ])
  const { partitions } = JSON.parse(status) as ClusterStatus
  const ofEach = (name: string): number[] => metrics.map((text) => metricTotal(text, name))
  const total = (event: string): number => sum(ofEach(`keymesh_transactions_${event}_total`))
  return {
    // Releases without shared logs report no `log`.
    logs: new Set(partitions.map(({ log, partition }) => log ?? partition)).size,
    residentBytes: ofEach('process_resident_memory_bytes'),
    started: total('started'),
    oneEntry: partitions[0]?.log === undefined ? 0 : total('one_entry'),
    recovered: total('recovered') + total('pushed'),
    aborted: total('aborted')
  }
}

/** Sums a metric over its labels. Throws if it is unknown, because zero would look like success. */
export function metricTotal(text: string, name: string): number {
  if (!text.includes(`# TYPE ${name} `)) throw new UserError(`a node has no metric ${name}`)
  const series = text.matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))
  return sum([...series].map(([, value]) => Number(value)))
}

async function read(url: string, endpoints: Endpoints): Promise<string> {
  const signal = AbortSignal.timeout(TIMEOUT_MS)
  const response = await fetch(url, { headers: httpHeaders(endpoints), signal }).catch(
    (error: Error) => {
      throw new UserError(`cannot read ${url}: ${error.cause ?? error}`)
    }
  )
  const text = await response.text()
  if (!response.ok) throw new UserError(`${url} answers ${response.status}: ${text}`)
  return text
}
