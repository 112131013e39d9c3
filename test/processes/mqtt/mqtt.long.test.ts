import { execFile } from 'node:child_process'
import { join } from 'node:path'
import process from 'node:process'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { connect } from '../../../src/client/index.ts'
import { checkTraffic, closeBroker, startBroker } from '../../support/mqtt/traffic.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

const sandbox = new NodeSandbox()
const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`)

/** The nodes keep their addresses, so that clients find them after all three were killed. */
function startNode(i: number) {
  const role =
    i === 0 ? ['--bootstrap', '--expect', '3', '--partitions', '4'] : ['--seed', `${seeds[0]}`]
  const data = join(sandbox.directory, `node-${i}`)
  return sandbox.run(`node-${i}`, [
    '--data',
    data,
    '--listen',
    `${seeds[i]}`,
    '--http',
    '127.0.0.1:0',
    ...role
  ])
}

const nodes = [0, 1, 2].map(startNode)
beforeAll(async () => {
  await Promise.all(nodes.map((node) => node.ready(READY_MS_MAX)))
})
afterAll(() => sandbox[Symbol.asyncDispose]())

function run(program: string, ...args: string[]): Promise<{ code: unknown; text: string }> {
  const argv = ['--no-warnings', '--test-reporter=tap', program, ...args]
  return new Promise((resolve) => {
    execFile(process.execPath, argv, { timeout: 110_000 }, (error, stdout, stderr) =>
      resolve({ code: error ? error.code : 0, text: stdout + stderr })
    )
  })
}

test.each([
  ['mqemitter/abstractTest.js', 24],
  ['aedes-persistence/abstract.js', 50]
])('passes %s', async (suite, count) => {
  const { code, text } = await run('test/processes/mqtt/public-suites.ts', suite, `${seeds[0]}`)
  expect(text).toContain(`# pass ${count}\n# fail 0\n# cancelled 0\n`)
  expect(code).toBe(0)
})

test('brokers deliver each QoS 2 reading once while nodes are killed', async () => {
  await using a = await connect({ seeds, timeout: READY_MS_MAX })
  await using b = await connect({ seeds, timeout: READY_MS_MAX })
  const brokers = await Promise.all([startBroker(a, 'a'), startBroker(b, 'b')])
  let published = 0
  brokers[0].on('publish', ({ topic }) => {
    if (topic === 'readings/fixed') published++
  })
  const restart = async (i: number): Promise<void> => {
    nodes[i]?.kill('SIGKILL')
    await nodes[i]?.exited()
    nodes[i] = startNode(i)
    await nodes[i].ready(READY_MS_MAX)
  }
  await checkTraffic(a.runtime, brokers, async () => {
    for (const victims of [[0], [1], [0, 1, 2], [2]]) {
      await expect.poll(() => published).toBeGreaterThan(published + 20)
      await Promise.all(victims.map(restart))
    }
  })
  await Promise.all(brokers.map(closeBroker))
})

test('the sensors demo stores and counts every acknowledged reading', async () => {
  const { code, text } = await run('cluster/demos/sensors/main.ts', '--readings', '2000')
  expect(text).toMatch(/1,500 acknowledged, +\d{1,3} at the centre: the link is restored/)
  expect(text).toMatch(/^acknowledged: 2,000\nstored: +2,000\nrolled up: +2,000 in 40 totals/m)
  expect(code).toBe(0)
})

test('the sensors demo rejects an invalid --readings', async () => {
  const text = '--readings must be an integer from 100 to 1000000; got 1e3\n'
  expect(await run('cluster/demos/sensors/main.ts', '--readings', '1e3')).toEqual({ code: 1, text })
})
