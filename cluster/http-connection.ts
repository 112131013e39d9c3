import { connect, type Socket } from 'node:net'

export interface HttpResponse {
  /** 0 if the connection broke before the response arrived. */
  readonly status: number
  /** Status line and headers in lower case; empty if there was no response. */
  readonly head: string
  readonly body: string
  /** True if the connection was never established, so the server did not see the request. */
  readonly isUnsent: boolean
}

const HEAD_END = '\r\n\r\n'

/**
 * A minimal HTTP client that needs little CPU: one connection, one request at a time, and only
 * responses with Content-Length. Reconnects after the server closes the connection.
 */
export class HttpConnection {
  readonly #host: string
  readonly #port: number
  readonly #commonHeaders: string
  #socket: Socket | undefined
  #isConnected = false
  #received = ''
  #onResponse: ((response: HttpResponse) => void) | undefined

  /** `headers` are sent with every request. Each header line must end with CR LF. */
  constructor(url: string, headers = '') {
    const { hostname, port } = new URL(url)
    this.#host = hostname
    this.#port = Number(port)
    this.#commonHeaders = `host: ${hostname}:${port}\r\n${headers}`
  }

  /** Never rejects. The previous request must have completed. */
  request(method: string, path: string, body = '', headers = ''): Promise<HttpResponse> {
    const length = method === 'GET' ? '' : `content-length: ${Buffer.byteLength(body)}\r\n`
    const head = `${method} ${path} HTTP/1.1\r\n${this.#commonHeaders}${headers}${length}`
    return new Promise((resolve) => {
      this.#onResponse = resolve
      this.#socket ??= this.#open()
      this.#socket.write(`${head}\r\n${body}`)
    })
  }

  /** A pending request completes with status 0. */
  close(): void {
    this.#socket?.destroy()
  }

  #open(): Socket {
    const socket = connect(this.#port, this.#host).setNoDelay(true).setEncoding('latin1')
    this.#isConnected = false
    socket.once('connect', () => {
      this.#isConnected = true
    })
    socket.on('data', (text: string) => {
      this.#received += text
      this.#parse(socket)
    })
    socket.on('error', (error) => this.#onClose(socket, error.message))
    socket.on('close', () => this.#onClose(socket, 'the connection was closed'))
    return socket
  }

  #parse(socket: Socket): void {
    const end = this.#received.indexOf(HEAD_END)
    if (end < 0) return
    const head = this.#received.slice(0, end).toLowerCase()
    const length = Number(/\r\ncontent-length: *(\d+)/.exec(head)?.[1] ?? 0)
    const bodyAt = end + HEAD_END.length
    if (this.#received.length < bodyAt + length) return
    const body = this.#received.slice(bodyAt, bodyAt + length)
    if (/\r\nconnection: *close/.test(head)) this.#drop(socket)
    this.#complete({ status: Number(head.slice(9, 12)), head, body, isUnsent: false })
  }

  #onClose(socket: Socket, reason: string): void {
    if (this.#socket !== socket) return
    const isUnsent = !this.#isConnected
    this.#drop(socket)
    this.#complete({ status: 0, head: '', body: reason, isUnsent })
  }

  #drop(socket: Socket): void {
    this.#socket = undefined
    socket.destroy()
  }

  #complete(response: HttpResponse): void {
    this.#received = ''
    const onResponse = this.#onResponse
    this.#onResponse = undefined
    onResponse?.(response)
  }
}
