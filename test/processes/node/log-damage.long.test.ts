import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { get, NodeSandbox, put } from '../../support/processes/harness.ts'

const TEST_MS_MAX = 120_000
const VALUES = Array.from({ length: 40 }, (_, i) => `<value ${i}>`.padEnd(3_000, '.'))
/** As on Windows, a file that is open only for reading cannot be synced. */
const NO_READ_ONLY_SYNCS = `
const fs = require('node:fs')
const { openSync, fsyncSync } = fs
const readOnly = new Map()
fs.openSync = (file, flags = 'r', mode) => {
  const fd = openSync(file, flags, mode)
  readOnly.set(fd, flags === 'r' && fs.fstatSync(fd).isFile())
  return fd
}
fs.fsyncSync = (fd) => {
  if (readOnly.get(fd)) throw Object.assign(new Error('EPERM'), { code: 'EPERM', syscall: 'fsync' })
  fsyncSync(fd)
}
`

/** Calls `change` with the oldest segment and the position of `text` in it. */
function damage(data: string, text: string, change: (bytes: Buffer, at: number) => void): void {
  const name = readdirSync(join(data, 'log')).find((one) => one.endsWith('.segment')) ?? ''
  const bytes = readFileSync(join(data, 'log', name))
  expect(bytes.indexOf(text)).toBeGreaterThan(0)
  change(bytes, bytes.indexOf(text))
  writeFileSync(join(data, 'log', name), bytes)
}

async function expectValues(url: string | undefined): Promise<void> {
  const responses = await Promise.all(VALUES.map((_, i) => get(url ?? '', `key${i}`)))
  expect(responses.map(({ text }) => text)).toEqual(VALUES)
}

async function damagedCluster(sandbox: NodeSandbox) {
  const cluster = await sandbox.cluster({ partitions: 4 }).start()
  for (const [i, value] of VALUES.entries()) await put(cluster.urls[0] ?? '', `key${i}`, value)
  await cluster.stop()
  for (const [i, data] of cluster.directories.entries()) {
    damage(data, `<value ${i}>`, (bytes, at) => bytes.writeUInt8(0x3d, at))
    damage(data, `<value ${10 + i}>`, (bytes, at) => bytes.fill(0, at + 2_000, at + 2_010))
    damage(data, `<value ${20 + 3 * i}>`, (bytes, at) => bytes.fill(0, at, at + 4_096))
  }
  return cluster
}

test(
  'a cluster starts with a flipped bit, bad bytes and a zeroed sector in each log',
  async () => {
    await using sandbox = new NodeSandbox()
    const cluster = await damagedCluster(sandbox)
    await cluster.restartExited()
    await expectValues(cluster.urls[0])
  },
  TEST_MS_MAX
)

test(
  'recover combines such disks, and syncs no file that is open only for reading',
  async () => {
    await using sandbox = new NodeSandbox()
    const cluster = await damagedCluster(sandbox)
    const preload = join(sandbox.directory, 'syncs.cjs')
    writeFileSync(preload, NO_READ_ONLY_SYNCS)
    const disks = cluster.directories.toReversed().flatMap((data) => ['--data', data])
    const run = await runCommand(['recover', ...disks], { execArguments: ['--require', preload] })
    expect([run.code, run.stderr]).toEqual([0, ''])
    await cluster.restart(0)
    await expectValues(cluster.urls[0])
  },
  TEST_MS_MAX
)
