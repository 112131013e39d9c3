import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { openFiles } from '../../../../../src/core/storage/disk/files.ts'
import { LogCorrupt } from '../../../../../src/core/storage/errors.ts'
import { openLog } from '../../../../../src/core/storage/log/log.ts'

test('padding is no damage, unless it is where synced records should be', async () => {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-padding-'))
  onTestFinished(() => fs.rmSync(root, { recursive: true }))
  const log = openLog(openFiles(path.join(root, 'live')))
  for (let batch = 0; batch < 2; batch++) {
    log.touch()
    await new Promise((done) => log.commit(done))
  }
  const openCopy = (syncedSequence: number) => {
    const copy = path.join(root, `copy-${syncedSequence}`)
    fs.cpSync(path.join(root, 'live'), copy, { recursive: true })
    const disk = openFiles(copy)
    expect(disk.size(disk.list()[0] as string)).toBeGreaterThan(log.bytes)
    return openLog(disk, { syncedSequence })
  }
  const { durableSequence } = log
  expect(openCopy(durableSequence)).toMatchObject({ durableSequence, damage: { findings: [] } })
  expect(openCopy(durableSequence + 1).damage.findings).toHaveLength(1)
  expect(() => openCopy(durableSequence + 10_000)).toThrow(LogCorrupt)
})
