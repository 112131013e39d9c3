import { UserError } from '../../cluster/arguments.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { etcdVersion, fillEtcd, startEtcd } from '../rig/etcd.ts'
import { Generator } from '../rig/generator.ts'
import { fillKeys, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { type HttpCall, holdsValue, httpCall } from './http-calls.ts'
import { isCommitted, twoPuts } from './http-transactions.ts'
import {
  type BusyKeyLoad,
  filled,
  isBusyKeyLoad,
  isLockLoad,
  isTransaction,
  type Job,
  keysOf,
  type Load,
  type LockLoad,
  type Outcome,
  type Settings
} from './job.ts'
import type { Api, Options } from './options.ts'
import { randomPairs, taggedPairs } from './pairs.ts'

/** An API of a running cluster, and its load generator. */
export interface Subject {
  readonly api: Api
  readonly generator: Generator<Job, Outcome>
  /** Process ids of the nodes. */
  readonly pids: readonly number[]
  /** HTTP URLs of the nodes that export log sync metrics. */
  readonly logged: readonly string[]
  /** Unsupported loads, each with the server's response. */
  readonly refused: ReadonlyMap<Load, string>
}

export const CLIENT = new URL('./client-generator.ts', import.meta.url)
export const HTTP = new URL('./http-generator.ts', import.meta.url)

/** Starts the clusters that are needed, with all keys written, and a generator for each API. */
export async function openSubjects(sandbox: Sandbox, options: Options): Promise<Subject[]> {
  const found: Subject[] = []
  if (options.only.some((api) => api !== 'etcd'))
    found.push(...(await openKeyMesh(sandbox, options)))
  if (options.only.includes('etcd')) {
    const theirs = await openEtcd(sandbox, options)
    if (theirs !== undefined) found.push(theirs)
  }
  return found
}

async function openKeyMesh(sandbox: Sandbox, options: Options): Promise<Subject[]> {
  const cluster = await startKeyMesh(sandbox, options.nodes, options.partitions)
  logProgress(`${options.nodes} KeyMesh nodes are ready`)
  const value = filled(options.valueBytes)
  const kv = await openClient(cluster.seeds)
  await fillKeys(kv, allKeys(options), value)
  await kv.close()
  const of = { pids: cluster.nodes.map(({ pid }) => pid), logged: cluster.urls }
  const found: Subject[] = []
  if (options.only.includes('client')) {
    const settings = settingsOf('keymesh', cluster.seeds, options)
    const generator = await Generator.start<Job, Outcome>(sandbox, CLIENT, settings)
    found.push({ api: 'client', generator, ...of, refused: new Map() })
  }
  if (options.only.includes('http')) {
    const settings = settingsOf('keymesh', cluster.urls, options)
    found.push({ api: 'http', ...of, ...(await openHttp(sandbox, settings, options.loads)) })
  }
  return found
}

async function openEtcd(sandbox: Sandbox, options: Options): Promise<Subject | undefined> {
  if (etcdVersion() === undefined) return undefined
  const etcd = await startEtcd(sandbox, options.nodes)
  logProgress(`${options.nodes} etcd nodes are ready`)
  await fillEtcd(etcd.urls[0] ?? '', allKeys(options), filled(options.valueBytes))
  const settings = settingsOf('etcd', etcd.urls, options)
  const http = await openHttp(sandbox, settings, options.loads)
  return { api: 'etcd', pids: etcd.pids, logged: [], ...http }
}

function allKeys({ keys, loads }: Options): string[] {
  const tagged = loads.includes('tagged') ? taggedPairs(keys).flat() : []
  return [...keysOf(keys), ...tagged]
}

async function openHttp(
  sandbox: Sandbox,
  settings: Settings,
  loads: readonly Load[]
): Promise<Pick<Subject, 'generator' | 'refused'>> {
  const generator = await Generator.start<Job, Outcome>(sandbox, HTTP, settings)
  const refused = new Map<Load, string>()
  for (const load of loads) {
    if (isLockLoad(load) || isBusyKeyLoad(load)) {
      refused.set(
        load,
        `${isLockLoad(load) ? 'locks' : 'busy keys'} are measured through the client`
      )
      continue
    }
    const answer = await refusal(settings, load)
    if (answer === undefined) continue
    if (load !== 'eventual') throw new UserError(`${settings.api} refuses ${load}: ${answer}`)
    refused.set(load, answer)
  }
  return { generator, refused }
}

type HttpLoad = Exclude<Load, LockLoad | BusyKeyLoad>

/** Sends one request of this load. Returns the error response, or undefined on success. */
async function refusal(settings: Settings, load: HttpLoad): Promise<string | undefined> {
  const value = filled(settings.valueBytes)
  const { method, path, body } = sample(settings, load, value)
  const init = body === undefined ? { method } : { method, body }
  const response = await fetch(`${settings.targets[0]}${path}`, init)
  const answer = new Uint8Array(await response.arrayBuffer())
  if (response.status !== 200) return `${response.status} ${Buffer.from(answer).toString()}`
  const isRight =
    load === 'put' ||
    (isTransaction(load)
      ? isCommitted(settings.api, Buffer.from(answer).toString())
      : holdsValue(settings.api, answer, value))
  if (isRight) return undefined
  throw new UserError(`${settings.api} answers ${load} with another value than was written`)
}

function sample(settings: Settings, load: HttpLoad, value: Uint8Array): HttpCall {
  if (isTransaction(load)) return twoPuts(settings.api, randomPairs(load, settings, 1)(), value)
  return httpCall(settings.api, load === 'mix' ? 'get' : load, keysOf(1)[0] ?? '', value)
}

/** Progress goes to stderr, so that stdout holds only the results. */
function logProgress(line: string): void {
  console.error(line)
}

function settingsOf(
  api: Settings['api'],
  targets: readonly string[],
  { keys, valueBytes, partitions }: Options
): Settings {
  return { api, targets, keys, valueBytes, partitions }
}
