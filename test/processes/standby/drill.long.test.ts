// Runs the commands of docs/standby.md, and then a restore from S3. The first site has one node,
// and the second three. TEST_RECORDS sets the size.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { expect, onTestFinished, test } from 'vitest'
import { type Example, outputPattern, parseCommands, parseExamples } from '../../docs/examples.ts'
import { integerVariable } from '../../scale.ts'
import { READY_MS_MAX } from '../../support/processes/harness.ts'
import { BUCKET, startSeaweedFs } from '../archive/s3-servers.ts'
import { Terminal } from '../docs/terminal.ts'
import { Dataset } from './dataset.ts'
import { Ledger } from './ledger.ts'
import { catchUp, startSite } from './site.ts'

const RECORDS = integerVariable('TEST_RECORDS', 1_000) ?? 20_000
const ACCOUNTS = Math.min(RECORDS, 10_000)
const COMMAND_MS_MAX = 2 * READY_MS_MAX + RECORDS
const ENVIRONMENT = { KEYMESH_TIMEOUT: '30s' }
const ARCHIVE = `s3://${BUCKET}/drill`
const PAGE = 'docs/standby.md'
const blocks = parseExamples({ path: PAGE, text: readFileSync(PAGE, 'utf8') }).filter(
  ({ info }) => info === 'console long=standby'
)
const [setUp, promote, rejoin, goBack] = blocks as [Example, Example, Example, Example]

type Drill = Awaited<ReturnType<typeof prepare>>

async function timed<T>(phase: string, work: () => Promise<T>): Promise<T> {
  const startedAt = performance.now()
  const result = await work()
  process.stdout.write(`${phase}: ${((performance.now() - startedAt) / 1_000).toFixed(1)} s\n`)
  return result
}

async function runTimed(terminal: Terminal, example: Example): Promise<void> {
  for (const { line, output = '' } of parseCommands(example))
    await timed(line, () => terminal.run(line, outputPattern(output)))
}

async function prepare() {
  const [east, west] = await Promise.all([startSite(), startSite({ nodes: 3 })])
  const seeds = { 'east-1:7101': east.seed, 'west-1:7101': west.seed }
  const terminal = new Terminal(seeds, ENVIRONMENT, COMMAND_MS_MAX)
  onTestFinished(() => terminal[Symbol.asyncDispose]())
  const [ledger, data] = [new Ledger(ACCOUNTS), new Dataset()]
  onTestFinished(() => ledger.stop())
  await ledger.open(east.kv)
  return { east, west, terminal, ledger, data }
}

/** Returns the transfers that were lost with the site. */
async function loseSite({ east, west, terminal, ledger, data }: Drill): Promise<string[]> {
  ledger.start(east.kv)
  await runTimed(terminal, setUp)
  const copied = await timed('replace a killed copier', async () => {
    await terminal.stop('SIGKILL')
    await data.grow(east)
    const before = new Set(ledger.acknowledged)
    const copier = west.start(`standby follow --from ${east.seed}`, { environment: ENVIRONMENT })
    await catchUp(copier, east, west)
    await copier.stop('SIGKILL')
    expect(copier.output).not.toContain('all keys')
    return before
  })
  await terminal.run('keymesh role add late --read late --seed east-1:7101')
  await ledger.awaitTransfers()
  await ledger.stop()
  await east.cluster.kill(0)
  await runTimed(terminal, promote)
  await timed('check the promoted cluster', () => data.check(west))
  const lost = await ledger.audit(west.kv)
  expect(lost).not.toEqual([])
  expect(lost.filter((key) => copied.has(key))).toEqual([])
  return lost
}

async function returnToSite(drill: Drill, lost: readonly string[]): Promise<void> {
  const { east, west, terminal, ledger, data } = drill
  ledger.start(west.kv)
  await Promise.all([data.grow(west), east.cluster.restart(0)])
  await runTimed(terminal, rejoin)
  const unsent = readFileSync(join(terminal.directory, 'unsent.jsonl'), 'utf8')
  expect(lost.filter((key) => !unsent.includes(`"${key}"`))).toEqual([])
  expect(readFileSync(join(terminal.directory, 'unsent.jsonl.users'), 'utf8')).toContain('"late"')
  const value = 'x'.repeat(1_048_000)
  const large = Array.from({ length: 8 }, (_, i) => ({ put: `large/${i}`, value }))
  await west.kv.batch(large)
  await ledger.awaitTransfers()
  await runTimed(terminal, goBack)
  await ledger.stop()
  await timed('check the first site', () => data.check(east))
  expect(await ledger.audit(east.kv)).toEqual(lost)
  expect(await east.kv.count({ prefix: 'large/' })).toBe(large.length)
  await expect(west.kv.put('late', 1)).rejects.toMatchObject({ code: 'unavailable' })
  await timed('verify', () =>
    terminal.run('keymesh standby verify --seed west-1:7101 --from east-1:7101')
  )
  await terminal.stop()
  await west.cluster.stop()
}

async function restoreFromS3({ east, ledger, data }: Drill, lost: readonly string[]) {
  const [s3, spare] = await Promise.all([
    startSeaweedFs(east.sandbox).then((server) => {
      onTestFinished(async () => void (await server.stop()))
      return server
    }),
    startSite({ partitions: 16 })
  ])
  const environment = { ...s3.environment, ...ENVIRONMENT }
  ledger.start(east.kv)
  const writer = east.start(`backup --follow --json ${ARCHIVE}`, { environment })
  const times = () => [...writer.output.matchAll(/"archived","time":"(.*?)"/g)]
  const reach = (time: number) =>
    writer.until(() => times().some(([, one = '']) => Date.parse(one) > time), COMMAND_MS_MAX)
  await timed('back up to S3', () => reach(0))
  await Promise.all([data.grow(east), ledger.awaitTransfers()])
  await ledger.stop()
  await reach(Date.now())
  await Promise.all([writer.stop('SIGKILL'), east.cluster.kill(0)])
  await timed('restore from S3', () => spare.start(`restore ${ARCHIVE}`, { environment }).exits())
  await timed('check the restored cluster', () => data.check(spare))
  expect(await ledger.audit(spare.kv)).toEqual(lost)
}

test('the books stay exact when a site is lost, used again, and restored from S3', {
  timeout: 5 * COMMAND_MS_MAX
}, async () => {
  const drill = await timed('start', prepare)
  await timed(`load ${RECORDS} records`, () => drill.data.grow(drill.east, RECORDS))
  const lost = await loseSite(drill)
  await returnToSite(drill, lost)
  await restoreFromS3(drill, lost)
  process.stdout.write(`${drill.ledger.acknowledged.size} transfers, ${lost.length} unsent\n`)
})
