import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { z } from 'zod'
import { checkDefinition, defineTable } from '../../../../src/layers/tables/definition.ts'
import { ROW_CODEC, type Row } from '../../../../src/layers/tables/row.ts'
import { RowSchema } from '../../../../src/layers/tables/row-schema.ts'
import { longTest } from '../../../long-test.ts'

// In these tests, `extra` is a field that newer code has added and the schema does not know.

const cents = z.number().transform((euros) => euros * 100)
const item = z.object({ sku: z.string(), count: z.number(), cents: cents.optional() })
const items = z.array(item)
const A = { sku: 'a', count: 1, cents: 100, extra: 'of a' }
const B = { sku: 'b', count: 1, cents: 10_000, extra: 'of b' }
const C = { sku: 'c', count: 1 }

function updateRow(shape: z.ZodRawShape, stored: object, change: unknown): Promise<Row> {
  const table = defineTable({ schema: z.object({ id: z.number(), ...shape }), key: 'id' })
  const schema = new RowSchema('t', checkDefinition('t', table))
  return schema.update(ROW_CODEC.encode({ id: 1, ...stored }), change)
}

/** Changes one column both with a function and with new values, which must have the same result. */
async function update<T>(column: z.ZodType, stored: T, change: (value: T) => unknown) {
  const run = (how: unknown) => updateRow({ column }, { column: stored }, how)
  const row = await run((old: { column: T }) => ({ ...old, column: change(old.column) }))
  expect(await run({ column: change(structuredClone(stored)) })).toEqual(row)
  return row.column
}

test('an unknown field stays at any depth, whether the caller copies it or not', async () => {
  const schema = z.object({ deep: z.record(z.string(), item.nullable()).optional() })
  const stored = { deep: { a: A, b: B }, extra: [1] }
  const expected = { deep: { a: { ...A, count: 2 }, b: B }, extra: [1] }
  const copy = (old: typeof stored) => ({ ...old, deep: { ...old.deep, a: { ...A, count: 2 } } })
  expect(await update(schema, stored, copy)).toEqual(expected)
  const a = { sku: 'a', count: 2, cents: 100 }
  expect(await update(schema, stored, () => ({ deep: { a, b: B } }))).toEqual(expected)
  expect(await updateRow({}, { extra: 1 }, () => ({ id: 1 }))).toEqual({ id: 1, extra: 1 })
})

test('known fields are removed by omission, and unknown ones only explicitly', async () => {
  expect(await update(item, A, () => C)).toEqual({ ...C, extra: 'of a' })
  expect(await update(z.record(z.string(), item), { A, B }, () => ({ B }))).toEqual({ B })
  expect(await update(item.nullable(), A, () => null)).toBeNull()
  expect(await update(item, A, () => ({ ...C, extra: undefined }))).toEqual(C)
  expect(await updateRow({}, { extra: 1 }, { extra: undefined })).toEqual({ id: 1 })
  const deleting = (row: { one: object }) => Reflect.deleteProperty(row.one, 'extra') && row
  expect((await updateRow({ one: item }, { one: A }, deleting)).one).not.toHaveProperty('extra')
})

test('the caller cannot write a field that the schema strips', async () => {
  expect(await update(item, A, (old) => ({ ...old, extra: 'mine', more: 1 }))).toEqual(A)
  const added = await update(items, [A], (old) => [...old, { ...C, extra: A.extra }])
  expect(added).toEqual([A, C])
})

test('only new values are transformed, and defaults and derived fields follow', async () => {
  const schema = item
    .extend({ tax: cents, unit: z.string().default('kg') })
    .transform((one) => ({ ...one, label: `${one.count} ${one.sku}` }))
  const stored = { ...A, tax: 700, unit: 'g', label: '1 a' }
  const changed = await update(schema, stored, ({ unit: _, ...old }) => ({
    ...old,
    count: 2,
    tax: 8
  }))
  expect(changed).toEqual({ ...A, count: 2, tax: 800, unit: 'kg', label: '2 a' })
  const prices = await update(z.array(cents), [100, 10_000], (old) => [3, ...old.toReversed()])
  expect(prices).toEqual([300, 10_000, 100])
  expect(await update(z.tuple([cents, item]), [100, A], ([, a]) => [2, a])).toEqual([200, A])
})

test('an array element that is built anew inherits only from the same element', async () => {
  const known = ({ sku, cents }: typeof A) => ({ sku, count: 5, cents })
  expect(await update(items, [A, B], (old) => old.map(known).reverse())).toEqual(
    [B, A].map((one) => ({ ...one, count: 5 }))
  )
  expect(await update(items, [A, B], () => [C, B])).toEqual([C, B])
})

test('a validator may sort and filter an array', async () => {
  const sorted = items.transform((all) =>
    all.filter(({ count }) => count > 0).sort((x, y) => x.count - y.count)
  )
  const recount = (count: number) => update(sorted, [A, B], () => [{ ...A, count }, B])
  expect([await recount(2), await recount(0)]).toEqual([[B, { ...A, count: 2 }], [B]])
})

test('an object that moves within the row takes its fields along', async () => {
  const lists = z.object({ open: items, done: items })
  const finish = () => ({ open: [B], done: [{ ...A, count: 0 }] })
  expect(await update(lists, { open: [A, B], done: [] }, finish)).toEqual(finish())
  const named = z.record(z.string(), item)
  const swapped = await update(named, { x: A, y: B }, ({ x, y }) => ({ x: y, y: x, z: x }))
  expect(swapped).toEqual({ x: B, y: A, z: A })
})

test('an object inherits nothing from another member of a union', async () => {
  const payment = z.discriminatedUnion('type', [
    z.object({ type: z.literal('card'), number: z.string() }),
    z.object({ type: z.literal('cash') })
  ])
  const card = { type: 'card', number: '1', extra: 'visa' }
  expect(await update(payment, card, () => ({ type: 'cash' }))).toEqual({ type: 'cash' })
  const renewed = await update(payment, card, () => ({ type: 'card', number: '2' }))
  expect(renewed).toEqual({ ...card, number: '2' })
})

test('unknown fields stay if the update corrects a value that the schema rejects', async () => {
  const schema = z.object({ theme: z.enum(['dark']).optional(), cents })
  const stored = { theme: 'sepia', cents: 100, extra: 1 }
  const dark = await update(schema, stored, () => ({ theme: 'dark', cents: 100 }))
  expect(dark).toEqual({ ...stored, theme: 'dark' })
  expect(await update(schema, stored, () => ({ cents: 100 }))).toEqual({ cents: 100, extra: 1 })
})

test('a cyclic value is refused, unless the schema strips it', async () => {
  const cycle: Record<string, unknown> = { ...C }
  cycle.self = cycle
  await expect(updateRow({ one: z.any() }, { extra: 1 }, { one: cycle })).rejects.toThrow(
    /cycl|circ/
  )
  expect((await updateRow({ one: item }, {}, { one: cycle })).one).toEqual(C)
})

test('edits of an array give what they would give without a validator', async () => {
  const edit = fc.record({ at: fc.nat(11), count: fc.option(fc.nat(2)) })
  const edits = fc.uniqueArray(edit, { selector: ({ at }) => at })
  const property = fc.property(edits, fc.nat(3), async (chosen, kinds) => {
    const stored = Array.from({ length: 12 }, (_, i) => ({
      ...A,
      sku: `${i}`,
      extra: i % (kinds + 1)
    }))
    const change = (old: typeof stored) =>
      chosen.map(({ at, count }) => (count === null ? old[at] : { ...old[at], count }))
    expect(await update(items, stored, change)).toEqual(change(stored))
  })
  await fc.assert(property, { numRuns: 50 })
})

longTest('5,000 similar elements are all changed and moved within seconds', async () => {
  const stored = Array.from({ length: 5_000 }, (_, i) => ({ ...A, sku: `${i % 7}`, extra: i % 11 }))
  const change = (old: typeof stored) => old.slice(1).map((one) => ({ ...one, count: 2 }))
  const row = await updateRow({ items }, { items: stored }, { items: change(stored) })
  expect(row.items).toEqual(change(stored))
})
