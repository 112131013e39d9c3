import { STATUS_CODES } from 'node:http'
import type { Socket } from 'node:net'
import type { ResponseParts } from '../response.ts'

/** A body up to this size is joined with the headers, which is cheaper than writing two buffers. */
const COPIED_BYTES_MAX = 4 * 1024

let dateSecond = 0
let dateText = ''

/** Writes what `HttpReply` would send for `response`. Header values must be printable ASCII. */
export function writeResponse(socket: Socket, response: ResponseParts, keepAliveMs: number): void {
  const { status, headers, body } = response
  let head =
    `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nDate: ${currentDate()}\r\n` +
    `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(keepAliveMs / 1_000)}\r\n`
  for (const name in headers) head += `${name}: ${headers[name]}\r\n`
  if (headers['cache-control'] === undefined) head += 'cache-control: no-store\r\n'
  if (body === undefined) socket.write(`${head}\r\n`)
  else if (Buffer.isBuffer(body)) writeValue(socket, head, body)
  else {
    const text = JSON.stringify(body)
    head += 'content-type: application/json; charset=utf-8\r\n'
    socket.write(`${head}content-length: ${Buffer.byteLength(text)}\r\n\r\n${text}`)
  }
}

function writeValue(socket: Socket, fields: string, value: Buffer): void {
  const head = `${fields}content-length: ${value.length}\r\n\r\n`
  if (value.length <= COPIED_BYTES_MAX) {
    socket.write(head + value.toString('latin1'), 'latin1')
    return
  }
  socket.cork()
  socket.write(head)
  socket.write(value)
  socket.uncork()
}

function currentDate(): string {
  const second = Math.floor(Date.now() / 1_000)
  if (second !== dateSecond) {
    dateSecond = second
    dateText = new Date(second * 1_000).toUTCString()
  }
  return dateText
}
