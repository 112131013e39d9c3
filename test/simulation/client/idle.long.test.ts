import { expect, test } from 'vitest'
import { keyIn, runProgram } from '../../support/simulation/program.ts'

// Goal: the first write after a long pause survives a failover, although the partition no longer
// accepts the applied index that the client has last seen.

const INDEX_WINDOW = 50
const IDLE_MS = 570_000

test('the first write of a client that was idle survives the loss of the leader', () =>
  runProgram(
    'idle client',
    { logs: 1, stateLimits: { indexWindow: INDEX_WINDOW, unusedMsMin: IDLE_MS - 1_000 } },
    async ({ clients: [idle, busy], cluster, runtime }) => {
      const key = keyIn(0, 'counter')
      await idle.increment(key)
      await runtime.sleep(IDLE_MS)
      for (let i = 0; i < 2 * INDEX_WINDOW; i++) await busy.increment(key)
      const written = idle.increment(key)
      for (const node of cluster.nodes) if (node.server?.nodeReplicas.get(1)?.isLeader) node.kill()
      expect(await written).toMatchObject({ value: 2 * INDEX_WINDOW + 2 })
    }
  ))
