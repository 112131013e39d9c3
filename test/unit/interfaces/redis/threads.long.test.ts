import { expect, onTestFinished, test } from 'vitest'
import { newCall } from '../../../../src/client/redis/call.ts'
import { decodeOutcomes, encodeProgram } from '../../../../src/client/redis/messages.ts'
import { DEFAULT_SETTINGS } from '../../../../src/client/redis/settings.ts'
import type { Job, JobResult } from '../../../../src/interfaces/redis/long-calls/job.ts'
import { Threads } from '../../../../src/interfaces/redis/long-calls/threads.ts'

const scriptJob = (source: string): Job => ({
  program: encodeProgram({
    settings: DEFAULT_SETTINGS,
    runs: [[newCall(0, [['eval', source, '0']], '')]]
  }),
  partitions: 1,
  time: 0,
  applied: 0,
  seed: 0,
  lastUs: 0,
  roomBytes: 1_024,
  replyBytesMax: 1_024,
  scriptMsMax: Number.POSITIVE_INFINITY,
  clockOffsetMs: 0,
  readsMax: 0,
  withLookups: false,
  isResp3: undefined
})

test('cancelling a job that only computes frees its thread', async () => {
  const threads = new Threads(1)
  onTestFinished(() => threads.close())
  const { promise, resolve, reject } = Promise.withResolvers<JobResult>()
  const endless = 'while true do end'
  const cancel = threads.run(scriptJob(endless), {
    // Its only question is whether the script is stored.
    onQuestion: (_, reply) => {
      reply({ texts: [endless] })
      cancel()
    },
    onResult: reject,
    onError: reject
  })
  threads.run(scriptJob('return 7'), {
    onQuestion: (_, reply) => reply({ texts: ['return 7'] }),
    onResult: resolve,
    onError: reject
  })
  expect(decodeOutcomes((await promise).outcome)[0]?.[0]).toMatchObject({ reply: 7 })
})
