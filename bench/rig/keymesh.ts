import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import type { ClusterOptions } from '../../cluster/process-cluster.ts'
import { fixedPorts, ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'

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

/** Starts empty nodes on free loopback ports. */
export function startKeyMesh(
  sandbox: Sandbox,
  nodes: number,
  partitions: number,
  other: Pick<ClusterOptions, 'program' | 'name' | 'preload' | 'portsOf'> = {}
): Promise<ProcessCluster> {
  const options = {
    nodes,
    partitions,
    program: CURRENT_BUILD.program,
    readyMsMax: READY_MS_MAX,
    ...other
  }
  return new ProcessCluster(sandbox, options).start()
}

/** Starts nodes that keep their ports when they restart, and waits for balanced leaders. */
export async function startRestartable(
  sandbox: Sandbox,
  name: string,
  shape: { readonly nodes: number } & Pick<ClusterOptions, 'partitions' | 'logs' | 'launcher'>
): Promise<ProcessCluster> {
  const { nodes, partitions, logs, launcher = [] } = shape
  const portsOf = await fixedPorts(nodes)
  const options = { name, nodes, partitions, portsOf, launcher, ...(logs && { logs }) }
  const cluster = await new ProcessCluster(sandbox, options).start()
  if (await cluster.waitUntilBalanced(0)) return cluster
  throw new UserError('the leaders did not become balanced')
}

/**
 * Restarts node `i`. Returns the milliseconds until it is ready, and until it leads its partitions
 * again (null if that takes over two minutes).
 */
export async function restartUntilLeading(
  cluster: ProcessCluster,
  i: number
): Promise<{ readyMs: number; leadersBackMs: number | null }> {
  const began = performance.now()
  await cluster.restart(i)
  const readyMs = performance.now() - began
  const isBalanced = await cluster.waitUntilBalanced(i)
  return { readyMs, leadersBackMs: isBalanced ? performance.now() - began : null }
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
