import { expect, test } from 'vitest'
import { utf8Text } from '../../../src/base/protocol/bytes.ts'
import { LogSink } from '../../../src/cli/log-sink.ts'

/** A sink whose file accepts `space` bytes, and then fails with `code`. */
function sinkWith(space: number, code = 'EAGAIN') {
  const file = { text: '', space }
  const write = (bytes: Uint8Array): number => {
    const taken = bytes.subarray(0, file.space)
    if (taken.length === 0) throw Object.assign(new Error('not now'), { code })
    file.space -= taken.length
    file.text += utf8Text(taken)
    return taken.length
  }
  const retries: (() => void)[] = []
  const report = (lines: number): string => `${lines} dropped\n`
  const later = (run: () => void): void => void retries.push(run)
  return { file, retries, sink: new LogSink({ write, formatDropNotice: report, schedule: later }) }
}

test.each(['EAGAIN', 'EPIPE', 'ENOSPC'])(
  'after %s, lines are written once and in order',
  (code) => {
    const { file, sink } = sinkWith(15, code)
    for (let i = 0; i < 5; i++) sink.write(`line ${i}\n`)
    expect(file.text).toBe('line 0\nline 1\nl')
    file.space = 1_000
    sink.write('line 5\n')
    expect(file.text).toBe('line 0\nline 1\nline 2\nline 3\nline 4\nline 5\n')
    expect(sink.dropped).toBe(0)
  }
)

test('the oldest whole lines are dropped and replaced by a notice', () => {
  const { file, sink } = sinkWith(10)
  const lines = Array.from({ length: 300 }, (_, i) => `${String(i).padStart(1_023)}\n`)
  for (const line of lines) sink.write(line)
  expect(sink.dropped).toBe(44)
  file.space = 1_000_000
  sink.write('last\n')
  const kept = [lines[0], '44 dropped\n', ...lines.slice(45), 'last\n']
  expect(file.text).toBe(kept.join(''))
  expect(sink.dropped).toBe(44)
})

test('the newest line is kept even if it exceeds the buffer', () => {
  const { file, sink } = sinkWith(0)
  sink.write('first\n')
  const fatal = `${'x'.repeat(400_000)}\n`
  sink.write(fatal)
  file.space = 1_000_000
  sink.end()
  expect(file.text).toBe(`1 dropped\n${fatal}`)
})

test('buffered lines are retried without a further write', () => {
  const { file, retries, sink } = sinkWith(0)
  sink.write('only\n')
  retries.pop()?.()
  expect(file.text).toBe('')
  file.space = 3
  retries.pop()?.()
  file.space = 100
  retries.pop()?.()
  expect(file.text).toBe('only\n')
  expect(retries).toEqual([])
})

test('the flush at exit waits only while the reader makes progress', () => {
  const file = { text: '', calls: 0 }
  const write = (bytes: Uint8Array): number => {
    if (file.calls++ % 2 === 0) throw Object.assign(new Error('busy'), { code: 'EAGAIN' })
    file.text += utf8Text(bytes.subarray(0, 3))
    return Math.min(3, bytes.length)
  }
  const slow = new LogSink({ write, formatDropNotice: String, schedule: () => {} })
  slow.write('why it ends\n')
  slow.end()
  expect(file.text).toBe('why it ends\n')

  for (const [code, ms] of [
    ['EAGAIN', 1_500],
    ['EPIPE', 100]
  ] as const) {
    const { sink } = sinkWith(0, code)
    sink.write('line\n')
    const began = performance.now()
    sink.end()
    expect(performance.now() - began).toBeLessThan(ms)
  }
})
