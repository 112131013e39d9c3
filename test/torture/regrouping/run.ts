import { runInSandbox, type Sandbox } from '../../../cluster/sandbox.ts'
import { CURRENT_BUILD, LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { NODES_MAX, PHASES, TOPOLOGY } from './phases.ts'
import { readSeed, runPhases } from './run-phases.ts'

// This test updates and upgrades a released cluster, regroups it into sets of nodes,
// and grows it from three to nine nodes. Each phase is a round of the torture test, with kills, and
// with a released and a current client.

const seed = readSeed('test/torture/regrouping/run.ts')
if (seed !== undefined) await runInSandbox((sandbox) => run(sandbox, seed))

async function run(sandbox: Sandbox, seed: string): Promise<number> {
  const released = releasedBuild(LATEST_RELEASE)
  if (released === undefined) return 1
  return await runPhases(sandbox, seed, {
    phases: PHASES,
    topology: TOPOLOGY,
    nodesMax: NODES_MAX,
    initialProgram: released.programUrl,
    clientBuilds: [released, CURRENT_BUILD]
  })
}
