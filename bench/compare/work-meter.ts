import { readFileSync } from 'node:fs'
import type { Profiler } from 'node:inspector'
import { Session } from 'node:inspector/promises'
import { GCProfiler, getHeapStatistics } from 'node:v8'

export interface Work {
  /** Each token of source code counts once for every time that its block runs. */
  readonly tokens: number
  /** Allocated on V8's heap. */
  readonly bytes: number
}

/** A comment, or in the group a string, a word or a single sign. */
const TOKEN = /\/\/.*|\/\*[\s\S]*?\*\/|("(?:[^"\\\n]|\\.)*"|[\w$#]+|[^\s,;(){}])/g

/** Counts the work of this process with V8's block coverage. */
export class WorkMeter {
  readonly #session = new Session()
  readonly #tokensBefore = new Map<string, Uint32Array>()

  /** V8 counts the blocks only of code that is loaded after this. */
  async start(): Promise<void> {
    this.#session.connect()
    await this.#session.post('Profiler.enable')
    await this.#session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })
  }

  async measure(run: () => Promise<unknown>): Promise<Work> {
    await this.#session.post('Profiler.takePreciseCoverage')
    const collections = new GCProfiler()
    collections.start()
    const usedBefore = getHeapStatistics().used_heap_size
    await run()
    let bytes = getHeapStatistics().used_heap_size - usedBefore
    for (const { beforeGC, afterGC } of collections.stop().statistics)
      bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
    const { result } = await this.#session.post('Profiler.takePreciseCoverage')
    const files = result.filter(({ url }) => url.startsWith('file:'))
    return { bytes, tokens: files.reduce((sum, file) => sum + this.#tokensRunIn(file), 0) }
  }

  /** Ranges nest, and the count of the innermost one applies. */
  #tokensRunIn({ url, functions }: Profiler.ScriptCoverage): number {
    const before = this.#tokensBefore.get(url) ?? tokensBeforeEachOffset(url)
    this.#tokensBefore.set(url, before)
    const ranges = functions.flatMap((it) => it.ranges)
    ranges.sort((a, b) => a.startOffset - b.startOffset || b.endOffset - a.endOffset)
    const enclosing: Profiler.CoverageRange[] = []
    let sum = 0
    for (const range of ranges) {
      while ((enclosing.at(-1)?.endOffset ?? Infinity) <= range.startOffset) enclosing.pop()
      const tokens = (before[range.endOffset] ?? 0) - (before[range.startOffset] ?? 0)
      sum += tokens * (range.count - (enclosing.at(-1)?.count ?? 0))
      enclosing.push(range)
    }
    return sum
  }
}

function tokensBeforeEachOffset(url: string): Uint32Array {
  const source = readFileSync(new URL(url), 'utf8')
  const before = new Uint32Array(source.length + 1)
  for (const match of source.matchAll(TOKEN)) if (match[1]) before[match.index + 1] = 1
  let sum = 0
  return before.map((starts) => (sum += starts))
}
