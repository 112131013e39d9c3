import { expect, test } from 'vitest'
import { runProgram } from '../../support/simulation/program.ts'

// The warm-up of a node ends when this count rises quickly.

test('a follower counts each command of a burst on one partition', async () => {
  await runProgram('burst', { partitions: 1 }, async ({ clients: [kv], cluster, runtime }) => {
    await Promise.all(Array.from({ length: 100 }, (_, i) => kv.put(`key${i}`, i)))
    await runtime.sleep(500)
    for (const { server } of cluster.nodes) {
      expect(server?.nodeReplicas.counts.commandsApplied).toBeGreaterThanOrEqual(100)
      expect(server?.nodeReplicas.counts.entriesApplied).toBeLessThan(50)
    }
  })
})
