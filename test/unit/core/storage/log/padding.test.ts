import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { openFiles } from '../../../../../src/core/storage/disk/files.ts'
import { LogCorrupt } from '../../../../../src/core/storage/errors.ts'
import { openLog } from '../../../../../src/core/storage/log/log.ts'

test('padding in the place of synced records is an old copy; zeros are damage', async () => {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-padding-'))
  onTestFinished(() => fs.rmSync(root, { recursive: true }))
  const log = openLog(openFiles(path.join(root, 'live')))
  for (let batch = 0; batch < 2; batch++) {
    log.touch()
    await new Promise((done) => log.commit(done))
  }
  const openCopy = (syncedSequence: number, erasedTo?: number) => {
    const copy = path.join(root, `copy-${syncedSequence}-${erasedTo}`)
    fs.cpSync(path.join(root, 'live'), copy, { recursive: true })
    const disk = openFiles(copy)
    const file = path.join(copy, disk.list()[0] as string)
    const bytes = fs.readFileSync(file)
    expect(bytes.length).toBeGreaterThan(log.bytes)
    if (erasedTo !== undefined) fs.writeFileSync(file, bytes.fill(erasedTo, log.bytes))
    return openLog(disk, { syncedSequence })
  }
  const { durableSequence } = log
  expect(openCopy(durableSequence)).toMatchObject({ durableSequence, damage: { findings: [] } })
  for (const byte of [0, 0xff])
    expect(openCopy(durableSequence + 1, byte).damage.findings).toHaveLength(1)
  expect(() => openCopy(durableSequence + 1)).toThrow(LogCorrupt)
})
