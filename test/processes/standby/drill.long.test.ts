// Runs the commands of docs/standby.md. The first site has one node, and the second three.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { connect } from '../../../src/client/connect.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { type Example, parseExamples } from '../../docs/examples.ts'
import { Bank } from '../../support/backup/bank-fixture.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { Terminal } from '../docs/terminal.ts'

const PAGE = 'docs/standby.md'
const blocks = parseExamples({ path: PAGE, text: readFileSync(PAGE, 'utf8') })
const [setUp, promote, rejoin, goBack] = blocks as [Example, Example, Example, Example]
const SHAPE = ['--bootstrap', '--partitions', '8']
const schema = z.object({ id: z.number(), email: z.string() })
const users = defineTable({ schema, key: ['id'], indexes: { byEmail: { on: ['email'] } } })

async function startSites() {
  const sandbox = new NodeSandbox()
  onTestFinished(() => sandbox[Symbol.asyncDispose]())
  const [east, west] = [
    sandbox.start('east', SHAPE),
    sandbox.start('west-1', [...SHAPE, '--expect', '3'])
  ]
  const [eastSeed, westSeed] = await Promise.all([east.listening(), west.listening()])
  const others = ['west-2', 'west-3'].map((name) => sandbox.start(name, ['--seed', westSeed]))
  await Promise.all([east, west, ...others].map((node) => node.ready(READY_MS_MAX)))
  const seeds = { 'east-1:7101': eastSeed, 'west-1:7101': westSeed }
  const terminal = new Terminal(seeds, { KEYMESH_TIMEOUT: '30s' })
  onTestFinished(() => terminal[Symbol.asyncDispose]())
  const open = async (seed: string) => {
    const kv = await connect({ seeds: [seed], timeout: 30_000 })
    onTestFinished(() => kv.close())
    return kv
  }
  const [first, second] = await Promise.all([open(eastSeed), open(westSeed)])
  const restartEast = async (): Promise<void> => {
    const returned = sandbox.run('east-again', [
      '--data',
      join(sandbox.directory, 'east'),
      '--listen',
      eastSeed.split('/p2p/')[0] as string,
      '--http',
      '127.0.0.1:0'
    ])
    await returned.ready(READY_MS_MAX)
  }
  return { east, terminal, first, second, restartEast }
}

test('the books stay exact when a site is lost, replaced, and used again', {
  timeout: 300_000
}, async () => {
  const { east, terminal, first, second, restartEast } = await startSites()
  const bank = new Bank(1_000)
  onTestFinished(() => bank.stop())
  await bank.setAll(first)
  await (await openTables(first, { users })).users.insert({ id: 1, email: 'ada@example.com' })
  await terminal.run('head -c 3000000 /dev/urandom | keymesh files put - data --seed east-1:7101')
  bank.start(first, 2, 400)
  await terminal.runExample(setUp)

  await terminal.stop()
  await bank.stop()
  await first.put('late', 'never copied')
  await terminal.run('keymesh role add late --read late --seed east-1:7101')
  east.kill('SIGKILL')
  await east.exited()
  await terminal.runExample(promote)
  expect(await bank.totalIn(second)).toBe(bank.total)

  bank.start(second, 2, 400)
  await restartEast()
  await terminal.runExample(rejoin)
  expect(readFileSync(join(terminal.directory, 'unsent.jsonl'), 'utf8')).toContain('never copied')
  expect(readFileSync(join(terminal.directory, 'unsent.jsonl.users'), 'utf8')).toContain('"late"')
  const large = Array.from({ length: 8 }, (_, i) => ({
    put: `large/${i}`,
    value: 'x'.repeat(1_048_000)
  }))
  await second.batch(large)
  await terminal.runExample(goBack)
  await bank.stop()

  expect(await bank.totalIn(first)).toBe(bank.total)
  expect(await first.count({ prefix: 'large/' })).toBe(large.length)
  expect(await first.get('late')).toBeUndefined()
  await expect(second.put('late', 1)).rejects.toMatchObject({ code: 'unavailable' })
  const checks = [
    'table check --seed',
    'files check --seed',
    'standby verify --seed west-1:7101 --from'
  ]
  await Promise.all(checks.map((command) => terminal.run(`keymesh ${command} east-1:7101`)))
})
