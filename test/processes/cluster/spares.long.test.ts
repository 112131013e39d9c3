import { afterAll, expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'

const KEYS = 100
const VALUE = 'v'.repeat(10_000)

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())

test('an operator previews spares, turns them on, and sees them in the status', async () => {
  const first = sandbox.start('a', ['--bootstrap', '--expect', '4', '--partitions', '8'])
  const seed = await first.listening()
  const others = ['b', 'c', 'd'].map((name) => sandbox.start(name, ['--seed', seed]))
  const [url = ''] = await Promise.all([first, ...others].map((node) => node.ready(READY_MS_MAX)))
  const run = async (line: string): Promise<string> => {
    const environment = { KEYMESH_SEED: seed, KEYMESH_TIMEOUT: '60s' }
    const { code, stdout, stderr } = await runCommand(line.split(' '), { environment })
    expect({ code, stderr }).toMatchObject({ code: 0 })
    return String(stdout)
  }
  for (let i = 0; i < KEYS; i++) await put(url, `key${i}`, VALUE)

  const overHttp = await (await fetch(`${url}/v1/cluster/plan?spares=true`)).json()
  for (const plan of [overHttp, JSON.parse(await run('cluster plan --spares on --json'))]) {
    expect(plan.logs).toEqual({ now: 4, later: 1 })
    expect(plan).not.toHaveProperty('sizeUnknown')
    expect(plan.bytes).not.toBeNull()
    // The future spare holds three quarters of the data.
    expect(plan.bytes / (KEYS * VALUE.length)).toSatisfy((share) => share > 0.5 && share < 1)
  }

  expect(await run('cluster set spares on --wait')).toMatch(/^spares +on /m)
  await expect
    .poll(() => run('status'), { timeout: 20_000 })
    .toMatch(/^healthy.*\nspares +\w+\n.*\nlogs +1;/s)
  expect(await run('cluster regroup --wait')).toContain('the partitions are on 1 set of nodes')
})
