import { createReadStream } from 'node:fs'
import process from 'node:process'
import { createInterface } from 'node:readline'
import { connect } from 'keymesh'

// What a user would write in place of `keymesh import`: `node loader.ts FILE`.

await using kv = await connect({ seeds: process.env.KEYMESH_SEED?.split(',') ?? [] })
const puts: Promise<unknown>[] = []
for await (const line of createInterface(createReadStream(process.argv[2] ?? ''))) {
  const { key, value, expiresAt } = JSON.parse(line)
  puts.push(kv.put(key, value, { ttl: expiresAt && Date.parse(expiresAt) - Date.now() }))
  if (puts.length === 1_000) await Promise.all(puts.splice(0))
}
await Promise.all(puts)
