import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { expect, test } from 'vitest'
import { connect } from '../../../src/client/index.ts'
import { BIN, runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('import writes all lines or none, and export returns them', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  const keymesh = async (args: string[], stdin = '', code = 0): Promise<string> => {
    const run = await runCommand(args, { environment, stdin })
    expect(run.code, run.stderr).toBe(code)
    return code < 2 ? run.stdout.toString() : run.stderr
  }
  const repeated = Array.from({ length: 3_000 }, (_, i) => ({ key: `r/${i % 700}`, value: i }))
  const lines = [
    { key: 'a/1', value: { name: 'Ada' } },
    { key: 'a/2', value: 5, type: 'counter', expiresAt: '2100-01-01T12:00:00Z' },
    { key: 'a/3', valueBase64: '/w==', contentEncoding: 'gzip' },
    { key: 'a/4', value: 'replaced by an expired line' },
    { key: 'a/4', value: '', expiresAt: '2000-01-01T00:00:00Z' }
  ]
  const input = [...lines, ...repeated].map((line) => JSON.stringify(line)).join('\n')

  expect(await keymesh(['import'], `${input}\n{}`, 2)).toContain('Line 3006: the key is missing')
  expect(await keymesh(['import', '--dry-run'], input, 1)).toContain('would import 703 keys')
  expect(await keymesh(['export'])).toBe('')
  expect(await keymesh(['import'], input, 1)).toBe(
    'imported 703 keys; dropped 2,301 duplicates; skipped 1 expired key\n'
  )
  expect(await keymesh(['get', 'r/0'])).toBe('2800')

  const file = join(sandbox.directory, 'all.csv')
  expect(await keymesh(['export', file])).toBe('exported 703 keys\n')
  await keymesh(['import', file, '--prefix', 'a/', '--to-prefix', 'b/'])
  const copies = (await keymesh(['export', '--prefix', 'b/'])).trim().split('\n')
  expect(copies.map((line) => JSON.parse(line))).toEqual([
    { ...lines[0], key: 'b/1' },
    { ...lines[1], key: 'b/2', expiresAt: expect.stringMatching(/^2100-01-01T/) },
    { ...lines[2], key: 'b/3' }
  ])

  const whileLeased = ['lock', 'b/0', '--value', 'here', '--', process.execPath, BIN, 'export']
  const report = await keymesh([...whileLeased, '--prefix', 'b/', file])
  expect(report).toBe('exported 3 keys; omitted 1 leased key\n')
  const piped = await runCommand([...whileLeased, '--prefix', 'b/0'], { environment })
  expect(piped.stdout.toString()).toBe('')
  expect(piped.stderr).toContain('keymesh: omitted 1 leased key\n')
})

test('the client reads the strings of a file as strings', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  const url = await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  const keymesh = async (args: string[], stdin: string, code = 0): Promise<string> => {
    const run = await runCommand(args, { environment, stdin })
    expect(run.code, run.stderr).toBe(code)
    return run.stderr
  }
  const values = ['1.10', 'null', '"quoted"', 'plain', '', 1.5, { a: '1' }]
  const rows = values.map((value, i) => ({ key: `s/${i}`, value }))
  await using kv = await connect({ seeds: environment.KEYMESH_SEED })
  await keymesh(['import'], JSON.stringify([...rows, { key: '{redis:0}n', value: '5' }]))
  expect(await kv.getMany(rows.map(({ key }) => key))).toEqual(values.with(2, 'quoted'))
  expect(await kv.redis(0).get('n')).toBe('5')
  expect(await keymesh(['import', '--strings'], JSON.stringify(rows))).not.toContain('s/0')
  expect(await kv.getMany(rows.map(({ key }) => key))).toEqual(values)
  await keymesh(['import', '--strings'], 'key,value\ns/csv,1.10\n')
  expect(await kv.get('s/csv')).toBe('1.10')
  const fromRedis = ['import', '--strings', '--from', `redis://${new URL(url).host}`]
  expect(await keymesh(fromRedis, '', 2)).toContain('cannot be combined')
})

test('compressed columns reverse an import with --key', async () => {
  await using sandbox = new NodeSandbox()
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  await node.ready(READY_MS_MAX)
  const environment = { KEYMESH_SEED: await node.listening(), KEYMESH_TIMEOUT: '60s' }
  const keymesh = async (args: string[], stdin = '', code = 0) => {
    const run = await runCommand(args, { environment, stdin })
    expect(run.code, run.stderr).toBe(code)
    return run
  }
  // More rows than the transaction of a small export holds.
  const rows = Array.from({ length: 2_500 }, (_, i) => `'=${i},${1_000 + i}\n`)
  const csv = `name,id\n${rows.join('')}`
  await keymesh(['import', '--key', 'id', '--to-prefix', 'a/'], csv)
  const file = join(sandbox.directory, 'staff.CSV.GZ')
  await keymesh(['export', '--prefix', 'a/', '--key', 'id', file])
  expect(gunzipSync(readFileSync(file)).toString()).toBe(csv)
  const again = await keymesh(['import', '--key', 'id', '--dry-run', file])
  expect(again.stdout.toString()).toBe('would import 2,500 keys\n')

  await keymesh(['import', '--format', 'object'], '{"b/1":{"n":1},"b/2":"text"}')
  const small = await keymesh(['export', '--prefix', 'b/', '--key', 'id', '--format', 'csv'], '', 1)
  expect(small.stdout.toString()).toBe('id,n\n1,1\n')
  expect(small.stderr).toMatch(/not JSON objects.*"b\/2"/)
  expect((await keymesh(['export', `${file}.zst`], '', 2)).stderr).toContain('cannot write a .zst')
  expect((await keymesh(['export', '--key', 'id'], '', 2)).stderr).toContain('needs --format csv')
})
