import { join } from 'node:path'
import process from 'node:process'
import { expect, onTestFinished, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { parseExamples, readManual } from '../../docs/examples.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { Load } from './load.ts'
import { Program } from './program.ts'

interface Report {
  readonly shipped: readonly string[]
  readonly ticks: readonly string[]
}

const code =
  readManual()
    .flatMap(parseExamples)
    .find(({ info }) => info.endsWith('long=web-application'))?.code ?? ''

async function startProcesses(): Promise<{ url: string; program: Program }[]> {
  const sandbox = new NodeSandbox()
  onTestFinished(() => sandbox[Symbol.asyncDispose]())
  const ports = await freePorts(6)
  const seeds = ports.slice(3).map((port) => `127.0.0.1:${port}`)
  const started = seeds.map(async (seed, i) => {
    const environment = {
      PORT: String(ports[i]),
      LISTEN: seed,
      SEEDS: seeds.join(),
      DATA: join(sandbox.directory, String(i)),
      SECRET: 'test'
    }
    const program = new Program(
      [process.execPath, '--input-type=module', '--eval', code],
      environment
    )
    expect(await program.readLine()).toBe('ready')
    return { url: `http://127.0.0.1:${ports[i]}`, program }
  })
  return await Promise.all(started)
}

async function post(url: string, cookie = ''): Promise<Response> {
  const response = await fetch(url, { method: 'POST', headers: { cookie } })
  const text = await response.text()
  if (!response.ok) throw new Error(`${response.status} ${text}`)
  return response
}

async function logIn(url: string, user: string): Promise<string> {
  return (await post(`${url}/login/${user}`)).headers.get('set-cookie')?.split(';')[0] ?? ''
}

test('the web application of the manual survives the loss of a process', async () => {
  expect(code.split('\n').length).toBeLessThan(100)
  const processes = await startProcesses()
  const [doomed = '', survivor = ''] = processes.map(({ url }) => url)
  const report = async () => (await (await fetch(`${survivor}/report`)).json()) as Report
  const loads = processes.map(
    ({ url }, i) =>
      new Load(`order${i}`, async (id) => post(`${url}/orders/${id}`, await logIn(url, id)))
  )
  const cookie = await logIn(doomed, 'ada')
  const orders = Array.from({ length: 10 }, (_, i) => `ada-${i}`)
  for (const id of orders) await post(`${doomed}/orders/${id}`, cookie)
  await Promise.all(loads.map((load) => load.progress()))

  await processes[0]?.program.kill()
  await Promise.all(loads.slice(1).map((load) => load.progress()))
  await Promise.all(loads.map((load) => load.stop()))

  // The status 429 shows that both the session and its count of orders have survived.
  await expect(post(`${survivor}/orders/more`, cookie)).rejects.toThrow('429')
  await expect(post(`${survivor}/orders/more`)).rejects.toThrow('401')
  const earlierTicks = (await report()).ticks.length
  orders.push(...loads.flatMap(({ acknowledged }) => acknowledged))
  await expect
    .poll(report, { timeout: 60_000 })
    .toMatchObject({ shipped: expect.arrayContaining(orders) })
  await expect.poll(async () => (await report()).ticks.length).toBeGreaterThan(earlierTicks + 1)
  const { shipped, ticks } = await report()
  expect(shipped).toEqual([...new Set(shipped)])
  expect(ticks).toEqual([...new Set(ticks)])
})
