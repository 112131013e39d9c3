import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import process from 'node:process'
import { Aedes } from 'aedes'
import { connect } from 'keymesh'
import { emitter, persistence } from 'keymesh/aedes'

// A broker that a test can kill. It sends its URL to the parent, and exits at any `error` event.

const [seeds = '', token, id = ''] = process.argv.slice(2)
process.on('disconnect', () => process.exit())
const kv = await connect({ seeds, token, timeout: 60_000 })
const broker = await Aedes.createBroker({
  id,
  mq: emitter(kv),
  persistence: persistence(kv),
  heartbeatInterval: 1_000
})
const server = createServer({ noDelay: true }, (socket) => broker.handle(socket))
await once(server.listen(0, '127.0.0.1'), 'listening')
process.send?.(`mqtt://127.0.0.1:${(server.address() as AddressInfo).port}`)
