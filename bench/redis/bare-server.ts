import { createServer, type Socket } from 'node:net'
import process from 'node:process'
import { readInput } from '../../src/interfaces/redis/server/socket-input.ts'
import { HOST } from '../peers/peer.ts'

// Shows what the sockets alone cost in Node.js. It answers each read with a constant, and neither
// parses nor stores anything. Usage: node bare-server.ts PORT VALUE_BYTES

const [port = 0, valueBytes = 0] = process.argv.slice(2).map(Number)
const VALUE = `$${valueBytes}\r\n${'a'.repeat(valueBytes)}\r\n`

createServer({ noDelay: true, pauseOnConnect: true }, (accepted) => {
  // The first command of a connection is `SELECT`, and all others are `GET`.
  let reply = '+OK\r\n'
  const socket: Socket = readInput(accepted, () => {
    socket.write(reply, 'latin1')
    reply = VALUE
  })
  socket.on('end', () => socket.end())
}).listen(port, HOST)
