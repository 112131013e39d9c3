import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { afterAll, expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { incomplete } from '../../../src/cli/incomplete.ts'
import { toCommandFailure } from '../../../src/cli/result.ts'
import { connect } from '../../../src/client/index.ts'
import { checkOptions } from '../../../src/node/options.ts'
import { runCommand } from '../../support/processes/command.ts'

const KEY = randomBytes(32).toString('hex')
const PART = KEY.slice(8, 24)
const directory = mkdtempSync(join(tmpdir(), 'keymesh-secrets-'))
const keyFile = join(directory, 'key')
writeFileSync(keyFile, KEY)
afterAll(() => rmSync(directory, { recursive: true }))

test.each<[string, Record<string, string>?]>([
  ['status', { KEYMESH_CLUSTER_KEY_FILE: KEY }],
  ['status --json --token-file KEY'],
  ['status --cluster-key=KEY'],
  ['status --json --seed KEY'],
  ['status', { KEYMESH_TOKEN: KEY }],
  ['import --dry-run FILE'],
  ['start --data FILE/KEY']
])('"keymesh %s" does not print a misplaced cluster key: %#', async (line, variables) => {
  const args = line.split(' ').map((word) => word.replace('KEY', KEY).replace('FILE', keyFile))
  const [port] = await freePorts(1)
  const address = `127.0.0.1:${port}`
  const environment = { KEYMESH_SEED: address, KEYMESH_LISTEN: address, ...variables }
  const { code, stdout, stderr } = await runCommand(args, { environment })
  expect(code).not.toBe(0)
  expect(`${stdout}${stderr}`).toMatch(/\w/)
  expect(`${stdout}${stderr}`).not.toContain(PART)
})

test('a hash in the name of a key stays whole in warnings, and in commands to repeat', async () => {
  const key = `b/${KEY.slice(0, 56)}`
  const file = join(directory, 'rows.csv')
  writeFileSync(file, `key,value\n${key},a\n${key},b\n`)
  expect((await runCommand(['import', '--dry-run', file])).stderr).toContain(key)
  const command = `keymesh undo --prefix ${key}`
  const error = incomplete('undo', undefined, AbortSignal.abort(), command)
  expect(toCommandFailure(error)?.message).toContain(command)
})

test.each(['seeds', 'token', 'timeout', 'consistency'])(
  'connect does not print a cluster key in its option %s',
  async (name) => {
    const [port] = await freePorts(1)
    const error = await connect({ seeds: `127.0.0.1:${port}`, [name]: KEY }).catch((cause) => cause)
    expect(error).toBeInstanceOf(Error)
    expect(inspect(error)).not.toContain(PART)
  }
)

test.each(['data', 'zone', 'seeds', 'tlsKey'])('a node refuses a cluster key as its %s', (name) => {
  expect(() => checkOptions({ data: directory, [name]: KEY })).toThrow(
    new RegExp(`^${name}: the value looks like a cluster key\\D+$`)
  )
})
