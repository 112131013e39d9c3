import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { Slab } from '../../../../../src/base/protocol/encoding/slab.ts'

function borrowFilled(slab: Slab, count: number, byte: number) {
  const views: Uint8Array[] = []
  const release = slab.borrow(() => {
    while (views.length < count) views.push(slab.allocate(4_000).fill(byte))
  })
  return { views, release, byte }
}

test('borrowers that follow each other share one block', () => {
  const slab = new Slab()
  const blocks = new Set<ArrayBufferLike>()
  for (let i = 0; i < 20; i++) {
    const { views, release } = borrowFilled(slab, 10, i)
    for (const { buffer } of views) blocks.add(buffer)
    release()
  }
  expect(blocks.size).toBe(1)
})

test('borrowed bytes stay intact in any order of releases', () => {
  const [slab, random] = [new Slab(), seededRandom('releases')]
  const held: ReturnType<typeof borrowFilled>[] = []
  for (let byte = 0; byte < 256; byte++) {
    held.push(borrowFilled(slab, random.below(2) * random.below(20), byte))
    const overwritten = held.filter((one) => one.views.some((view) => view[0] !== one.byte))
    expect(overwritten.map((one) => one.byte)).toEqual([])
    while (held.length > 0 && random.below(2) === 0)
      held.splice(random.below(held.length), 1)[0]?.release()
  }
})
