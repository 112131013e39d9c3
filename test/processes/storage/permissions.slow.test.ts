import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { afterAll, expect, type TestContext, test } from 'vitest'
import { stageRecovery } from '../../../src/cli/node/recovery-files.ts'
import { createNode } from '../../../src/node/index.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Goal: no other user of the machine can read a data directory, under the usual umask.

const sandbox = new NodeSandbox()
const umask = process.umask(0o022)
afterAll(async () => {
  process.umask(umask)
  await sandbox[Symbol.asyncDispose]()
})

const modeOf = (...names: readonly string[]): number => fs.statSync(join(...names)).mode & 0o777

/** The files of `location` that others can reach and read. */
function exposed(location: string): readonly string[] {
  if ((modeOf(location) & 0o055) === 0) return []
  if (fs.statSync(location).isFile()) return [location]
  return fs.readdirSync(location).flatMap((name) => exposed(join(location, name)))
}

/** Returns the warnings. */
async function runNode(data: string): Promise<readonly string[]> {
  const warnings: string[] = []
  const log = (level: string, message: string) => void (level === 'warn' && warnings.push(message))
  const listen = ['/ip4/127.0.0.1/tcp/0']
  const options = { data, bootstrap: true, listen, http: 'off', logger: { log } }
  await using node = await createNode(options)
  await node.ready
  await node.kv.put('password', 'secret')
  return warnings
}

/** A directory with the modes of release 0.6.0. */
async function openDirectory(name: string): Promise<string> {
  const data = join(sandbox.directory, name)
  await runNode(data)
  for (const folder of ['process-2', 'before-recovery-1'])
    fs.cpSync(join(data, 'state'), join(data, folder, 'state'), { recursive: true })
  for (const entry of ['.', ...fs.readdirSync(data, { recursive: true, encoding: 'utf8' })]) {
    const file = join(data, entry)
    fs.chmodSync(file, fs.statSync(file).isFile() ? 0o644 : 0o755)
  }
  return data
}

const NOBODY = 65_534

/** Runs the node as a user who owns all but the directory `volume`, in which anyone may write. */
async function runOnVolume(data: string, volume: string, { skip }: TestContext) {
  if (process.geteuid?.() !== 0) skip('only root can act as another user')
  execFileSync('chown', ['-R', `${NOBODY}`, sandbox.directory])
  fs.chownSync(volume, 0, 0)
  fs.chmodSync(volume, 0o777)
  process.seteuid?.(NOBODY)
  return await runNode(data).finally(() => process.seteuid?.(0))
}

test('a new directory is private, and so is what a recovery writes into an open one', async () => {
  const data = join(sandbox.directory, 'new')
  await runNode(data)
  expect(modeOf(data)).toBe(0o700)
  fs.chmodSync(data, 0o755)
  const old = await (await stageRecovery(data, [])).commit('{}')
  expect([modeOf(old), exposed(data)]).toEqual([0o700, []])
})

test('the directory of an earlier release becomes private', async () => {
  const data = await openDirectory('earlier')
  await runNode(data)
  expect(modeOf(data)).toBe(0o700)
})

test("a directory with other programs' files keeps its mode, and exposes only those", async () => {
  const data = await openDirectory('shared')
  fs.writeFileSync(join(data, 'notes.txt'), '')
  await runNode(data)
  expect(exposed(data)).toEqual([join(data, 'notes.txt')])
})

test('a volume of another user exposes nothing', async (context) => {
  const data = await openDirectory('volume')
  expect(await runOnVolume(data, data, context)).toEqual([])
  expect([modeOf(data), exposed(data)]).toEqual([0o777, []])
})

test('a log on a separate volume of another user has only private files', async (context) => {
  const data = await openDirectory('separate')
  const volume = join(sandbox.directory, 'log-volume')
  fs.renameSync(join(data, 'log'), volume)
  fs.symlinkSync(volume, join(data, 'log'))
  await runOnVolume(data, volume, context)
  expect([modeOf(volume), exposed(volume)]).toEqual([0o777, []])
})
