import { createServer } from 'node:net'
import process from 'node:process'

// Echo server. Sends its address to the parent, then its CPU time in reply to each message.

const server = createServer({ noDelay: true }, (socket) => socket.pipe(socket))
server.listen(0, '127.0.0.1', () => process.send?.(server.address()))
process.on('message', () => process.send?.(process.cpuUsage()))
process.on('disconnect', () => process.exit(0))
