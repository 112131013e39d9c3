import { spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'

// Runs the demos with small inputs.

async function run(
  demo: string,
  ...args: readonly string[]
): Promise<{ readonly code: unknown; readonly text: string }> {
  const program = fileURLToPath(new URL(`../../../cluster/demos/${demo}.ts`, import.meta.url))
  const child = spawn(process.execPath, ['--no-warnings', program, ...args])
  let text = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk: Buffer) => {
      text += chunk.toString()
    })
  }
  const [code] = await once(child, 'close')
  return { code, text }
}

test('the cities demo loses no record although a node is killed', async () => {
  const { code, text } = await run('cities', '--records', '2000')
  expect(text.match(/read through node \d: 2,000/g), text).toHaveLength(3)
  expect(text).toMatch(/^0 lost$/m)
  expect(code).toBe(0)
})

test('the orders demo balances its books although a node is killed', async () => {
  const { code, text } = await run('orders/main', '--orders', '500')
  expect(text).toMatch(/^ {2}500 orders, .* node 3 killed \(SIGKILL\) at 30 %/m)
  expect(text).toMatch(/^ {2}[1-9]\d* placed, \d+ without stock, \d+ without money$/m)
  const books = [...text.matchAll(/^ {2}through node \d: (.*)$/gm)].map(([, shown]) => shown)
  expect(books).toEqual([books[0], books[0], books[0]])
  const numbers = (books[0] ?? '').match(/[\d,]+/g)?.map((one) => Number(one.replace(',', '')))
  const [left = 0, sold = 0, tills = 0, accounts = 0] = numbers ?? []
  expect([left + sold, tills + accounts]).toEqual([100 * 10, 200 * 62])
  expect(text).toMatch(/^the books balance$/m)
  expect(code).toBe(0)
})

test('the orders demo rejects an invalid --orders', async () => {
  for (const orders of ['0', '1e3', '9999999']) {
    const text = `--orders must be an integer from 1 to 1000000; got ${orders}\n`
    expect(await run('orders/main', '--orders', orders)).toEqual({ code: 1, text })
  }
})
