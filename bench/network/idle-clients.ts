/**
 * Runs in the client namespace, with the arguments `HOST PORT COUNT`. It opens COUNT connections,
 * sends one request on each and leaves them idle, then reports to its parent how many got a
 * response and how many were reset. Each message from the parent triggers another request on every
 * connection and another report.
 */
import { connect, type Socket } from 'node:net'

/** The report sent to the parent. */
export interface ClientReport {
  readonly answered: number
  readonly reset: number
}

/** Number of connections opened at once. It must be smaller than the listener's backlog. */
const BATCH_SIZE = 200
const REQUEST = 'GET / HTTP/1.1\r\nHost: bench\r\n\r\n'

const [host = '', port = '', count = ''] = process.argv.slice(2)
const sockets = new Set<Socket>()

function sendRequest(socket: Socket): Promise<boolean> {
  return new Promise((resolve) => {
    socket.once('data', () => resolve(true))
    socket.once('close', () => resolve(false))
    socket.write(REQUEST)
  })
}

function open(): Promise<boolean> {
  const socket = connect({ host, port: Number(port) })
  sockets.add(socket)
  socket.on('error', () => {})
  socket.once('close', () => sockets.delete(socket))
  return sendRequest(socket)
}

async function openAll(): Promise<ClientReport> {
  let answered = 0
  for (let opened = 0; opened < Number(count); opened += BATCH_SIZE) {
    const batch = Math.min(BATCH_SIZE, Number(count) - opened)
    const results = await Promise.all(Array.from({ length: batch }, open))
    answered += results.filter(Boolean).length
  }
  return { answered, reset: Number(count) - answered }
}

async function requestOnAll(): Promise<ClientReport> {
  const results: boolean[] = []
  for (const socket of sockets) results.push(await sendRequest(socket))
  const answered = results.filter(Boolean).length
  return { answered, reset: results.length - answered }
}

process.on('message', () => {
  void requestOnAll().then((state) => process.send?.(state))
})
process.on('disconnect', () => process.exit(0))
process.send?.(await openAll())
