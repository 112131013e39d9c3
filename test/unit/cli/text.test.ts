import { expect, test } from 'vitest'
import { decodeTextFile, parseJson } from '../../../src/cli/settings.ts'

const TEXT = '{"data":"donn\u00e9es"}'

test('UTF-8 is read, with or without a byte order mark', () => {
  for (const mark of ['', '\ufeff'])
    expect(decodeTextFile(Buffer.from(mark + TEXT), 'x')).toBe(TEXT)
  expect(decodeTextFile(new Uint8Array(0), 'x')).toBe('')
})

test('other encodings are rejected with the position of the first bad byte', () => {
  const latin1 = Buffer.from(`{\r\n${TEXT.slice(1)}`, 'latin1')
  expect(() => decodeTextFile(latin1, 'config')).toThrow(
    'config is not UTF-8 (byte 0xe9 at line 2, column 13); save it as UTF-8'
  )
  for (const mark of ['', '\ufeff']) {
    const utf16 = Buffer.from(mark + TEXT, 'utf16le')
    for (const file of [utf16, Buffer.from(utf16).swap16()]) {
      expect(() => decodeTextFile(file, 'config')).toThrow('config is UTF-16; save it as UTF-8')
    }
  }
})

test.each([
  ['{\n  "a": 1\n  "b": 2\n}', 'comma expected at line 3, column 3'],
  ['{\n  "a": 1,\n}', 'property name expected at line 3, column 1'],
  ['{ "a": 1 } // b', 'invalid comment token at line 1, column 12'],
  ['{ a: 1 }', 'invalid symbol at line 1, column 3'],
  ['', 'value expected at line 1, column 1'],
  ['{"a":1,\r"a":2}', 'has "a" twice: again at line 2, column 1']
])('%j is rejected with the line and column', (text, message) => {
  expect(() => parseJson(text, 'x')).toThrow(message)
})
