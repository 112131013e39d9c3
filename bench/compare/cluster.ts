import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import type { Sandbox } from '../../cluster/sandbox.ts'
import { filled, type Job, keysOf, type Outcome, type Settings } from '../load/job.ts'
import { CLIENT, HTTP } from '../load/subjects.ts'
import { Generator } from '../rig/generator.ts'
import { type Build, fillKeys, openClient, startKeyMesh } from '../rig/keymesh.ts'
import type { Target } from './measure.ts'
import { NODES, type Options } from './options.ts'

export type Api = 'client' | 'HTTP'

export interface NamedBuild extends Build {
  readonly name: string
}

/** The running nodes of one build. */
export interface BuildCluster {
  readonly processes: ProcessCluster
  /** Starts a load generator. For `client` it uses the client library of the same build. */
  target(api: Api): Promise<Target>
  /** Writes every key once, so that reads find a value. */
  fill(): Promise<void>
  setLogs(logs: number): Promise<void>
}

/** The share of `--warm-puts` sent over HTTP, once the client has warmed up the layers below it. */
export const HTTP_WARM_SHARE = 0.2

export async function startBuild(
  sandbox: Sandbox,
  { name, program, client }: NamedBuild,
  { keys, valueBytes, partitions }: Options,
  size = NODES
): Promise<BuildCluster> {
  const cluster = await startKeyMesh(sandbox, size, partitions, {
    program,
    name: name.replace(/\W/g, '-')
  })
  const { nodes, seeds, urls } = cluster
  return {
    processes: cluster,
    setLogs: (logs) => cluster.setLogs(logs),
    async target(api) {
      const [script, targets] = api === 'client' ? [CLIENT, seeds] : [HTTP, urls]
      const settings: Settings = { api: 'keymesh', targets, client, keys, valueBytes, partitions }
      const generator = await Generator.start<Job, Outcome>(sandbox, script, settings)
      return { name, api, generator, pids: nodes.map(({ pid }) => pid) }
    },
    async fill() {
      const kv = await openClient(seeds, client)
      await fillKeys(kv, keysOf(keys), filled(valueBytes))
      await kv.close()
    }
  }
}
