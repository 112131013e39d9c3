import { expect, test } from 'vitest'
import { Api, ApiError, type Call } from '../../../../src/interfaces/console/connection/api.ts'
import { Transfer } from '../../../../src/interfaces/console/files/reading.ts'
import { draftOf, saveDraft } from '../../../../src/interfaces/console/keys/records.ts'
import { exportCommand } from '../../../../src/interfaces/console/text/export-command.ts'
import { describeCount } from '../../../../src/interfaces/console/text/format.ts'
import { reduceEstimates } from '../../../../src/interfaces/inspection/cluster/folders.ts'

const apiOf = (respond: (call: Call) => Response | Promise<Response>): Api =>
  Object.assign(new Api('', ''), {
    send: async (_path: string, call: Call = {}) => await respond(call)
  })

/** A node that has one key. */
class KeyNode {
  readonly api = apiOf((call) => this.#respond(call))
  stored = { text: 'old', revision: 1 }
  losesResponses = false

  async #respond({ method, headers, body }: Call): Promise<Response> {
    const { text, revision } = this.stored
    if (method !== 'PUT')
      return new Response(text, { headers: { 'keymesh-revision': `${revision}` } })
    if (headers?.['if-match'] !== `"${revision}"`)
      return Response.json({ error: { code: 'conflict' } }, { status: 412 })
    this.stored = { text: await new Response(body).text(), revision: revision + 1 }
    if (this.losesResponses) throw new ApiError('unknown_outcome', 'no response')
    return Response.json({})
  }
}

async function afterLostSave() {
  const node = new KeyNode()
  const draft = { ...draftOf('key'), text: 'mine' }
  node.losesResponses = true
  await expect(saveDraft(node.api, draft, 1)).rejects.toThrow('no response')
  node.losesResponses = false
  return { node, draft }
}

test.each(['mine', 'edited since'])('saving "%s" replaces its own lost save', async (text) => {
  const { node, draft } = await afterLostSave()
  expect(await saveDraft(node.api, { ...draft, text }, 1)).toBe('saved')
  expect(node.stored.text).toBe(text)
})

test('the write of another user is a conflict, after a lost save or with the same text', async () => {
  const { node, draft } = await afterLostSave()
  expect(await saveDraft(node.api, { ...draftOf('key'), text: 'mine' }, 1)).toMatchObject({
    revision: 2
  })
  node.stored = { text: 'theirs', revision: 3 }
  expect(await saveDraft(node.api, draft, 1)).toMatchObject({ bytes: 'theirs', revision: 3 })
})

/** A node whose first response breaks off after `abc`. */
class FileNode {
  readonly api = apiOf((call) => this.#respond(call))
  file = { text: 'abcdef', etag: '"1"' }
  #hasFailed = false

  #respond({ headers: asked }: Call): Response {
    const { text, etag } = this.file
    const headers = { etag }
    if (asked?.['if-range'] === etag)
      return new Response(text.slice(Number(asked.range?.slice(6, -1))), { status: 206, headers })
    if (this.#hasFailed) return new Response(text, { headers })
    this.#hasFailed = true
    const body = new ReadableStream({
      start: (stream) => stream.enqueue(Buffer.from('abc')),
      pull: (stream) => stream.error(new TypeError('network error'))
    })
    return new Response(body, { headers })
  }
}

test.each([
  [{ text: 'abcdef', etag: '"1"' }, [3, 6]],
  [{ text: 'replaced', etag: '"2"' }, [3, 8]]
])('a resumed download yields one version: %j', async (file, expectedProgress) => {
  const node = new FileNode()
  const facts = { size: 6, type: '', modified: 0, etag: '"1"', contentEncoding: undefined }
  const transfer = new Transfer({ store: 'files/', path: 'a', ...facts })
  const progress: number[] = []
  const run = () => transfer.run(node.api, new AbortController().signal, (n) => progress.push(n))
  await expect(run()).rejects.toMatchObject({ code: 'unavailable' })
  node.file = file
  expect(await (await run()).text()).toBe(file.text)
  expect(progress).toEqual(expectedProgress)
})

test('the export command quotes its prefix, and is not offered for a binary one', () => {
  expect(exportCommand("it's $x/")).toBe(`npx keymesh export --prefix='it'\\''s $x/' keys.jsonl`)
  expect(['a\xff', 'a\n'].map(exportCommand)).toEqual([undefined, undefined])
})

test('estimates are rough, and do not add up to more than the total', () => {
  const folders = [
    { key: 'a/', keys: 60_000, accuracy: 'estimate' },
    { key: 'b/', keys: 20_000, accuracy: 'estimate' },
    { key: 'c/', keys: 1_234, accuracy: 'exact' }
  ] as const
  expect(reduceEstimates(folders, -5)).toEqual(folders)
  const texts = reduceEstimates(folders, 20_500).map((folder) => describeCount(folder, 'key'))
  expect(texts).toEqual(['about 44,000 keys', 'about 14,000 keys', '1,234 keys'])
})
