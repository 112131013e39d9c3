import { setTimeout as wait } from 'node:timers/promises'
import { Sandbox } from '../../cluster/sandbox.ts'
import { startBuild } from '../compare/cluster.ts'
import { logProgress, measure, orderOf, type Sample, type Target } from '../compare/measure.ts'
import { NODES, type Options } from '../compare/options.ts'
import type { Job, Outcome, Settings } from '../load/job.ts'
import { HTTP } from '../load/subjects.ts'
import { startEtcd } from '../rig/etcd.ts'
import { Generator } from '../rig/generator.ts'
import { CURRENT_BUILD } from '../rig/keymesh.ts'

// What a newcomer measures: autocannon's puts on a cluster that has just started.

interface FirstSecondsOptions extends Options {
  readonly connections: number
  readonly firstSeconds: number
}

export const AT_ONCE = 'HTTP, at once'
export const AFTER_PAUSE = 'HTTP, after a pause'

/** etcd is compiled ahead of time, so a pause would not change its speed. */
const CASES = [
  { name: 'KeyMesh', api: AT_ONCE },
  { name: 'etcd', api: AT_ONCE },
  { name: 'KeyMesh', api: AFTER_PAUSE }
] as const

/** Starts a new cluster for each measurement. `names` selects the systems. */
export async function measureFirstSeconds(
  parent: Sandbox,
  names: readonly string[],
  options: FirstSecondsOptions
): Promise<Sample[]> {
  const { rounds, connections: inFlight, firstSeconds: seconds } = options
  const cases = CASES.filter(({ name }) => names.includes(name.toLowerCase()))
  const samples: Sample[] = []
  for (let round = 0; round < rounds; round++) {
    for (const { name, api } of orderOf(cases, round)) {
      const sandbox = new Sandbox(parent.directory)
      parent.add({ kill: () => sandbox.disposeSync(), exited: async () => {} })
      const openTarget = await start(sandbox, name, options)
      const pauseMs = api === AT_ONCE ? 0 : seconds * 1_000
      const [target] = await Promise.all([openTarget(), wait(pauseMs)])
      const sample = await measure(
        { ...target, api },
        { load: 'put', inFlight, seconds, rampMs: 0 }
      )
      logProgress(`new cluster ${round + 1} of ${rounds}`, sample)
      samples.push(sample)
      sandbox.disposeSync()
    }
  }
  return samples
}

/** Resolves when the cluster is ready, to a function that starts its load generator. */
async function start(
  sandbox: Sandbox,
  name: string,
  options: Options
): Promise<() => Promise<Target>> {
  if (name === 'etcd') {
    const { urls, pids } = await startEtcd(sandbox, NODES)
    return async () => ({
      name,
      api: 'HTTP',
      pids,
      generator: await etcdHttpGenerator(sandbox, urls, options)
    })
  }
  const cluster = await startBuild(sandbox, { name, ...CURRENT_BUILD }, options)
  return () => cluster.target('HTTP')
}

export function etcdHttpGenerator(
  sandbox: Sandbox,
  targets: readonly string[],
  { keys, valueBytes, partitions }: Options
): Promise<Generator<Job, Outcome>> {
  const settings: Settings = { api: 'etcd', targets, keys, valueBytes, partitions }
  return Generator.start(sandbox, HTTP, settings)
}
