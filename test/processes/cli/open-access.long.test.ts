import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

test('commands warn of an open node and of an issuer until tokens are required', async () => {
  await using sandbox = new NodeSandbox()
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-open-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const file = join(directory, 'token')
  writeFileSync(file, 'a'.repeat(64), { mode: 0o600 })
  const flags = ['--client-listen', '127.0.0.1:0', '--partitions', '2']
  const first = sandbox.start('first', ['--bootstrap', '--http-token-file', file, ...flags])
  await first.ready(READY_MS_MAX)
  const environment = { KEYMESH_TIMEOUT: '30s', KEYMESH_SEED: await first.listening() }
  const keymesh = (line: string) => runCommand(line.split(' '), { environment })
  const status = async () => String((await keymesh('status')).stdout)
  const eventually = () => expect.poll(status, { timeout: READY_MS_MAX, interval: 500 })
  await keymesh('role add all --admin')
  const root = await keymesh('user add root --role all --json')
  expect(root.stderr + (await status())).not.toMatch(/auth enable|admits/)

  await sandbox
    .start('second', ['--seed', environment.KEYMESH_SEED, ...flags.slice(0, 2)])
    .ready(READY_MS_MAX)
  await eventually().toMatch(/admits callers without a token.*\n.*--http-token-file/)
  for (const line of ['user add shop --role all --issuer', 'user token shop'])
    expect((await keymesh(line)).stderr).toContain('keymesh auth enable')
  await eventually().toContain('keymesh auth enable')

  expect((await keymesh('auth enable')).code).toBe(0)
  const { token, seeds } = JSON.parse(String(root.stdout))
  Object.assign(environment, { KEYMESH_SEED: seeds[0], KEYMESH_TOKEN: token })
  await eventually().toMatch(/^(?!.*(auth enable|admits)).*partitions/s)
  expect((await keymesh('user token shop')).stderr).toMatch(/shown only once.*\n$/)
}, 120_000)
