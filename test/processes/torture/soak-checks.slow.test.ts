import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { parseTransactions } from '../../support/checkers/list-append/transactions.ts'
import { JepsenFile } from '../../torture/jepsen.ts'
import { risingMeasures } from '../../torture/soak/trends.ts'

test.each<[string, (minute: number) => number, number]>([
  ['a leak of half a MiB per minute', (minute) => 200 + minute / 2, 1],
  ['a cache that fills', (minute) => 100 + 5 * Math.min(minute, 40), 0],
  ['a sawtooth', (minute) => 200 + 10 * (minute % 7), 0]
])('the soak test judges %s', (_, memoryAt, count) => {
  const samples = Array.from({ length: 121 }, (_, minute) => {
    return { minute, memoryMib: memoryAt(minute), diskMib: 90, openFiles: 60, p99Ms: 9 }
  })
  expect(risingMeasures(samples)).toHaveLength(count)
})

test('a Jepsen process has one transaction at a time, and ends with an unknown outcome', () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-jepsen-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'history.edn')
  const file = new JepsenFile(path)
  file.append(parseTransactions('a 0-2 x[] x+p\n a 2-3 x[p] x+q !\n b 4- y+r ?'))
  file.append(parseTransactions('a 5-6 x[]'))
  const lines = readFileSync(path, 'utf8').trim().split('\n')
  expect(lines[0]).toBe(
    '{:index 0, :time 0, :process 0, :type :invoke, :f :txn, :value [[:r 0 nil] [:append 0 1]]}'
  )
  expect(
    lines.slice(1).map((line) => line.replace(/.*:process|, :type|, :f :txn, :value|}/g, ''))
  ).toEqual([
    ' 1 :invoke [[:r 0 nil] [:append 0 2]]',
    ' 0 :ok [[:r 0 []] [:append 0 1]]',
    ' 1 :fail [[:r 0 nil] [:append 0 2]]',
    ' 1 :invoke [[:append 1 3]]',
    ' 1 :info [[:append 1 3]]',
    ' 0 :invoke [[:r 2 nil]]',
    ' 0 :ok [[:r 2 []]]'
  ])
})
