import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, onTestFinished, test } from 'vitest'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { Database } from '../../../../../../src/core/storage/leveldb/database/database.ts'

const EMPTY = new Uint8Array(0)

test('classic-level gets no empty value, and every read returns old and new ones', async () => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-empty-'))
  onTestFinished(() => fs.rmSync(directory, { recursive: true }))
  const old = new ClassicLevel(directory)
  await old.put('k4', '')
  await old.close()
  const database = await Database.open(directory, { writeBufferBytes: 2 ** 20, sync: false })
  for (const version of [4, 5]) {
    const key = utf8(`k${version}`)
    if (version === 5) await database.write([{ key, value: EMPTY }])
    expect([database.get(key), await database.getInThread(key)]).toEqual([EMPTY, EMPTY])
    for (const hint of [{}, { isAscii: true }, { skip: () => undefined }]) {
      const range = { gte: key, lt: utf8('l'), ...hint }
      expect(await database.read((readPage) => readPage(range, 9))).toEqual([[key, EMPTY]])
    }
  }
  await database.close()
  const level = new ClassicLevel(directory, { valueEncoding: 'hex' })
  expect(await level.getMany(['k4', 'k5'])).toEqual(['', 'fefffeff'])
  await level.close()
})
