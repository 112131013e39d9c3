import { Socket, type TcpSocketConnectOpts } from 'node:net'
import process from 'node:process'

// Many of BullMQ's tests connect to Redis's default port. This setup file sends those connections
// to the node under test, so that they never reach a Redis server on the same machine.

const DEFAULT_PORT = 6379
const { connect } = Socket.prototype

Socket.prototype.connect = function (this: Socket, ...args: unknown[]): Socket {
  // `net.connect` passes its normalized arguments as one array.
  const options = args.flat()[0] as TcpSocketConnectOpts
  if (Number(options.port) === DEFAULT_PORT)
    Object.assign(options, { host: '127.0.0.1', port: Number(process.env.REDIS_PORT) })
  return Reflect.apply(connect, this, args)
}
