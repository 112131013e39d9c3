import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import {
  digest,
  engineTranscript,
  RECORDED_COMMANDS,
  RECORDING
} from '../../../../compatibility/redis/comparison/transcript.ts'
import {
  generateCommands,
  WORKLOADS
} from '../../../../compatibility/redis/comparison/workloads.ts'
import { scaled } from '../../../../scale.ts'

const recorded = JSON.parse(readFileSync(RECORDING, 'utf8')) as Record<string, string>

test.each(WORKLOADS)('random commands on %s get the replies recorded from Redis', (workload) => {
  const commands = generateCommands(workload, 1, RECORDED_COMMANDS)
  for (const protocol of scaled([3], [2, 3])) {
    const actual = digest(engineTranscript(commands, protocol === 3))
    const advice = 'test/compatibility/redis/comparison/run.ts shows the differences'
    expect(actual, advice).toBe(recorded[`${workload} in RESP${protocol}`])
  }
})
