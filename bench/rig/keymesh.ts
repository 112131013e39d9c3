import process from 'node:process'
import type { KeyMesh } from 'keymesh'
import { startNodes } from '../../cluster/launch.ts'
import { type NodeProcess, waitForLeaders } from '../../cluster/nodes.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'

/** A running local cluster in which every partition has a leader. */
export interface Cluster {
  readonly nodes: NodeProcess[]
  readonly urls: string[]
  readonly seeds: readonly string[]
}

/** The public entry points of one build, as file URLs. */
export interface Build {
  readonly program: string
  readonly client: string
}

export function buildAt(root: URL): Build {
  return {
    program: new URL('bin/keymesh.js', root).href,
    client: new URL('dist/client/index.js', root).href
  }
}

export const CURRENT_BUILD = buildAt(new URL('../../', import.meta.url))

const READY_MS_MAX = 180_000
const FILLING = 128

/**
 * Starts `count` empty nodes on free loopback ports. `program` is the URL of the `bin/keymesh.js`
 * to run. It is passed through the environment, so clusters must start one at a time.
 */
export async function startKeyMesh(
  sandbox: Sandbox,
  count: number,
  partitions: number,
  program = CURRENT_BUILD.program
): Promise<Cluster> {
  const topology = { nodes: count, replicas: Math.min(3, count), partitions }
  const nodes: NodeProcess[] = []
  sandbox.add({
    kill: (signal) => {
      for (const node of nodes) node.kill(signal)
    },
    exited: () => Promise.all(nodes.map((node) => node.exited()))
  })
  const plan = { data: sandbox.directory, topology, httpPort: 0, p2pPort: 0 }
  process.env.MEMBER_PROGRAM = program
  const urls = await startNodes(plan, nodes, READY_MS_MAX)
  for (const url of urls) await waitForLeaders(url, READY_MS_MAX)
  const seeds = await Promise.all(nodes.map((node) => node.listening()))
  return { nodes, urls, seeds }
}

export async function clientModule(url = CURRENT_BUILD.client): Promise<typeof import('keymesh')> {
  return await import(url)
}

export async function openClient(
  seeds: readonly string[],
  moduleUrl?: string
): Promise<KeyMesh<Uint8Array>> {
  const { bytes, connect } = await clientModule(moduleUrl)
  return await connect({ seeds, codec: bytes })
}

/** Writes `value` at every key. */
export async function fillKeys(
  kv: { put(key: string, value: Uint8Array): Promise<unknown> },
  keys: readonly string[],
  value: Uint8Array
): Promise<void> {
  const left = keys.values()
  const one = async (): Promise<void> => {
    for (const key of left) await kv.put(key, value)
  }
  await Promise.all(Array.from({ length: FILLING }, one))
}
