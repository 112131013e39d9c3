import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { KEY_PREFIX } from '../load/job.ts'
import { childSandbox } from '../rig/child-sandbox.ts'
import { startKeyMesh } from '../rig/keymesh.ts'
import { Emulator } from './emulation/emulator.ts'
import type { ClusterSpec, Options } from './options.ts'
import { buildOf, type Subject, startGenerator } from './subject.ts'

export interface Setup {
  readonly sandbox: Sandbox
  readonly options: Options
}

/** The cluster is paused when this returns. */
export async function startEmulated(
  setup: Setup,
  spec: ClusterSpec,
  syncMs: number
): Promise<Subject> {
  const emulator = await new Emulator(syncMs).start()
  const { cluster, ...subject } = await startProcesses(setup, spec, emulator)
  const pids = [...subject.pids, subject.generator.pid]
  const resume = async (slowdown: number): Promise<void> => {
    await emulator.resume(pids, slowdown)
    await waitUntilBalanced(cluster)
  }
  const pause = (): Promise<void> => emulator.pause(pids)
  await pause()
  return { ...subject, kind: 'emulated', variant: spec.variant, emulation: { resume, pause } }
}

/** Gives each main thread a core. As in the emulation, background threads run on any core. */
export async function startPinned(setup: Setup, spec: ClusterSpec): Promise<Subject> {
  const { endpoints, generator, pids } = await startProcesses(setup, spec)
  const cores = allowedCores(readFileSync('/proc/self/status', 'utf8'))
  for (const [i, pid] of [generator.pid, ...pids].entries()) {
    execFileSync('taskset', ['--cpu-list', '--pid', String(cores[i]), String(pid)])
  }
  return { kind: 'pinned', endpoints, generator, pids }
}

/** The cores that a process may use, from the text of /proc/PID/status. */
export function allowedCores(status: string): number[] {
  const ranges = /^Cpus_allowed_list:\s*(\S+)/m.exec(status)?.[1]?.split(',') ?? []
  return ranges.flatMap((range) => {
    const [first = 0, last = first] = range.split('-').map(Number)
    return Array.from({ length: last - first + 1 }, (_, i) => first + i)
  })
}

async function startProcesses(
  { sandbox: parent, options }: Setup,
  { nodes, commit, settings }: ClusterSpec,
  emulator?: Emulator
) {
  const build = buildOf(commit)
  const sandbox = childSandbox(parent)
  const cluster = await startKeyMesh(sandbox, nodes, options.partitions, {
    program: build.program,
    ...(emulator && { preload: emulator.preloadFor('machine') })
  })
  for (const setting of settings) await apply(cluster, setting)
  await waitUntilBalanced(cluster)
  const { seeds, urls, pids } = cluster
  const endpoints = { seeds, urls }
  // The generator should cost no time, except in a comparison with one that has a single core.
  const slowed = options.mode.type === 'check' ? 'machine' : 'clocks'
  const target = {
    endpoints,
    client: build.client,
    prefix: KEY_PREFIX,
    ...(emulator && { preload: emulator.preloadFor(slowed) })
  }
  return { cluster, endpoints, pids, generator: await startGenerator(sandbox, target, options) }
}

async function apply(cluster: ProcessCluster, setting: string): Promise<void> {
  const [name = '', value = ''] = setting.split('=')
  const [first] = (await cluster.status(0)).nodes
  const command = name === 'weight' ? [name, first?.id ?? ''] : ['set', name]
  await cluster.run('cluster', ...command, value, '--wait', '--timeout', '120s')
}

async function waitUntilBalanced(cluster: ProcessCluster): Promise<void> {
  if (await cluster.waitUntilBalanced(0)) return
  throw new UserError(`the leaders of ${cluster.nodes.length} nodes did not become balanced`)
}
