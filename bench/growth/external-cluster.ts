import { randomUUID } from 'node:crypto'
import type { KeyMesh } from 'keymesh'
import { UserError } from '../../cluster/arguments.ts'
import { childSandbox } from '../rig/child-sandbox.ts'
import { readClusterState } from './cluster-state.ts'
import { connectTo, type Endpoints } from './endpoints.ts'
import type { Setup } from './local-cluster.ts'
import { buildOf, type Subject, startGenerator } from './subject.ts'

const CLEAR_ATTEMPTS_MAX = 10

/** Writes only under a new prefix, which is cleared when the sandbox ends, also after Ctrl-C. */
export async function openExternal(
  { sandbox, options }: Setup,
  endpoints: Endpoints
): Promise<Subject> {
  // A wrong address or token ends the run before anything is written.
  await readClusterState(endpoints)
  const build = buildOf(options.commit)
  const kv = await connectTo(endpoints, build.client)
  const prefix = `keymesh-bench/${randomUUID().slice(-12)}/`
  console.error(`writing under ${prefix}`)
  const writers = childSandbox(sandbox)
  sandbox.add({
    kill: () => writers.disposeSync(),
    async exited() {
      await writers[Symbol.asyncDispose]()
      await clear(kv, prefix).finally(() => kv.close())
      console.error(`deleted the keys under ${prefix}`)
    }
  })
  const target = { endpoints, client: build.client, prefix }
  const generator = await startGenerator(writers, target, options)
  return { kind: 'external', endpoints, generator, pids: [] }
}

/** The last writes of an interrupted generator may commit during the first attempt. */
async function clear(kv: KeyMesh<Uint8Array>, prefix: string): Promise<void> {
  for (let attempt = 0; attempt < CLEAR_ATTEMPTS_MAX; attempt++) {
    await kv.clear({ prefix })
    if ((await kv.count({ prefix })) === 0) return
  }
  throw new UserError(`some keys remain under ${prefix}: delete them`)
}
