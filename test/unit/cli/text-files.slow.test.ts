import { execFileSync, spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import process from 'node:process'
import { afterAll, expect, test } from 'vitest'
import { decodeTextFile, parseJson, readSmallFile } from '../../../src/cli/text-files.ts'

// No file named by a flag may block the start forever or exhaust memory.

const directory = mkdtempSync(join(tmpdir(), 'keymesh-small-file-'))
afterAll(() => rmSync(directory, { recursive: true }))

const BYTES_MAX = 100
const MODULE = new URL('../../../src/cli/text-files.ts', import.meta.url).href
const isUnix = process.platform !== 'win32'

test('a file is read up to the limit, and rejected beyond it', () => {
  const file = join(directory, 'file')
  for (const text of ['', 'token\n', 'é'.repeat(BYTES_MAX / 2)]) {
    writeFileSync(file, text)
    expect(Buffer.from(readSmallFile(file, BYTES_MAX)).toString()).toBe(text)
  }
  writeFileSync(file, 'x'.repeat(BYTES_MAX + 1))
  expect(() => readSmallFile(file, BYTES_MAX)).toThrow('the file has more than 100 bytes')
})

test('a directory or missing file is rejected', () => {
  mkdirSync(join(directory, 'folder'))
  expect(() => readSmallFile(join(directory, 'folder'), BYTES_MAX)).toThrow(/EISDIR|EACCES/)
  expect(() => readSmallFile(join(directory, 'missing'), BYTES_MAX)).toThrow('ENOENT')
})

test.runIf(isUnix)('an endless file is rejected', () => {
  expect(() => readSmallFile('/dev/zero', BYTES_MAX)).toThrow('the file has more than 100 bytes')
})

test.runIf(isUnix)('reading a pipe that stays open times out', async () => {
  const pipe = join(directory, 'pipe')
  execFileSync('mkfifo', [pipe])
  expect(readSmallFile(pipe, BYTES_MAX)).toHaveLength(0)
  // The shell keeps the pipe open without writing to it.
  const mute = spawn('sh', ['-c', `exec 3<>${pipe}; echo open; cat`])
  await new Promise((resolve) => mute.stdout.once('data', resolve))
  expect(() => readSmallFile(pipe, BYTES_MAX, 50)).toThrow('did not close it within 50 ms')
  const ended = new Promise((resolve) => mute.once('exit', resolve))
  mute.kill()
  await ended
})

test.runIf(isUnix)('a slow pipe is read, as in --http-token-file <(command)', () => {
  const reading = `import(${JSON.stringify(MODULE)})
    .then(({ readSmallFile }) => process.stdout.write(readSmallFile('/dev/stdin', 100)))`
  const line = '(sleep 0.2; echo token) | "$0" --no-warnings -e "$1"'
  const output = execFileSync('sh', ['-c', line, process.execPath, reading])
  expect(output.toString()).toBe('token\n')
})

const TEXT = '{"data":"donn\u00e9es"}'

test('UTF-8 is read, with or without a byte order mark', () => {
  for (const mark of ['', '\ufeff'])
    expect(decodeTextFile(Buffer.from(mark + TEXT), 'x')).toBe(TEXT)
  expect(decodeTextFile(new Uint8Array(0), 'x')).toBe('')
})

test('other encodings are rejected', () => {
  for (const file of [Buffer.from(TEXT, 'latin1'), Buffer.from(`\ufeff${TEXT}`, 'utf16le')])
    expect(() => decodeTextFile(file, 'config')).toThrow('config is not UTF-8; save it as UTF-8')
})

test.each([
  ['{\n  "a": 1\n  "b": 2\n}', 'comma expected at line 3, column 3'],
  ['{\n  "a": 1,\n}', 'property name expected at line 3, column 1'],
  ['{ "a": 1 } // b', 'invalid comment token at line 1, column 12'],
  ['{ a: 1 }', 'invalid symbol at line 1, column 3'],
  ['', 'value expected at line 1, column 1'],
  ['{"a":1,\r"a":2}', 'has "a" a second time at line 2, column 1']
])('%j is rejected with the line and column', (text, message) => {
  expect(() => parseJson(text, 'x')).toThrow(message)
})
