import { once } from 'node:events'
import { connect as connectTcp } from 'node:net'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import { CLIENT_HELLO, encodeHello } from '../../../src/base/protocol/links/handshake.ts'
import { SOCKET_LOGIN, SOCKET_PATH } from '../../../src/base/protocol/links/socket-login.ts'
import { changePolicy, fetchFullMap } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { type HttpServer, startHttpServer } from '../../../src/interfaces/http/server.ts'
import { type RunningNode, startNode } from '../../../src/node/start-node.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { tokenOf, USERS } from '../../support/server/users.ts'

const sandbox = new NodeSandbox()
let node: RunningNode
/** Has room for 28 WebSockets. */
let http: HttpServer

beforeAll(async () => {
  const addresses = { listen: '127.0.0.1:0', clientListen: '127.0.0.1:0', http: 0 }
  node = await startNode({ ...addresses, data: sandbox.directory, bootstrap: true, partitions: 1 })
  await node.ready
  await changePolicy(node.server, { type: 'user import', policy: USERS }, 30_000)
  node.server.maps.learn(await fetchFullMap(node.server, 30_000))
  const address = { host: '127.0.0.1', port: 0 }
  http = await startHttpServer({ address, token: undefined, logger: silentLogger, socketsMax: 32 })
  http.serve(createBackend(node.server))
})

afterAll(async () => {
  await http.stop(0)
  await node.stop()
  await sandbox[Symbol.asyncDispose]()
})

const headersOf = (user: string) => ({ authorization: `Bearer ${formatToken(tokenOf(user))}` })

/** Logs in until the node refuses. */
async function fill(user: string): Promise<{ sockets: WebSocket[]; refusal: string }> {
  const token = formatToken(tokenOf(user))
  const sockets: WebSocket[] = []
  while (sockets.length < 100) {
    const socket = new WebSocket(`ws://${http.url.host}${SOCKET_PATH}`)
    socket.on('open', () =>
      socket.send(SOCKET_LOGIN.encode({ token, hello: encodeHello(CLIENT_HELLO) }))
    )
    const refusal = await new Promise<string | undefined>((resolve) => {
      socket.on('message', () => resolve(undefined)).on('close', () => resolve('closed'))
      socket.on('error', ({ message }) => resolve(message))
    })
    if (refusal !== undefined) return { sockets, refusal }
    sockets.push(socket)
  }
  return { sockets, refusal: 'none' }
}

test('a node refuses surplus WebSockets, and keeps those that it has', async () => {
  const [ada, bob, root] = [await fill('ada'), await fill('bob'), await fill('root')]
  expect([ada, bob, root].map(({ sockets }) => sockets.length)).toEqual([26, 1, 1])
  expect(root.refusal).toContain('429')
  expect(node.server.shares.fullTables).toMatchObject([{ table: 'WebSockets', user: 'ada' }])
  const idle = [0, 1, 2, 3].map(() => connectTcp(Number(http.url.port), '127.0.0.1').resume())
  await Promise.race(idle.map((socket) => once(socket, 'close')))
  for (const socket of idle) socket.destroy()
  for (const socket of [ada, bob, root].flatMap(({ sockets }) => sockets)) {
    expect(socket.readyState).toBe(WebSocket.OPEN)
    socket.close()
    await once(socket, 'close')
  }
  expect((await fill('ada')).sockets.length).toBeGreaterThan(24)
})

test('a lock that is taken over HTTP counts against its user', async () => {
  const url = new URL('/v1/locks/ada/job', node.urls.http)
  const response = await fetch(url, {
    method: 'POST',
    body: '{"ttl":60000}',
    headers: headersOf('ada')
  })
  expect(await response.json()).toHaveProperty('token')
  expect(node.server.nodeReplicas.get(1)?.state.locks.byPrincipal.of('ada')).toBe(1)
})

test('the HTTP watches of one user leave room for those of another', async () => {
  const stop = new AbortController()
  const isRefused = async (user: string): Promise<boolean> => {
    const url = new URL(`/v1/watch?prefix=${user}/`, node.urls.http)
    const signal = AbortSignal.any([stop.signal])
    const { status, body } = await fetch(url, { headers: headersOf(user), signal })
    expect(status).toBe(200)
    return new TextDecoder().decode((await body?.getReader().read())?.value).includes('overloaded')
  }
  for (let i = 0; i < 6; i++) {
    const refusals = await Promise.all(Array.from({ length: 181 }, () => isRefused('ada')))
    expect(refusals).not.toContain(true)
  }
  expect([await isRefused('ada'), await isRefused('bob')]).toEqual([true, false])
  stop.abort()
})
