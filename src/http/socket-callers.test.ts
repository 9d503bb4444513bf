/**
 * Tests access control on the API socket. Each caller is a process with its own user and groups.
 */
import { execFile } from 'node:child_process'
import { chmod, chown, mkdtemp, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import plainTest from 'ava'
import type { ExecutionContext } from 'ava'
import { redactReply } from '../api/access/reader-view.ts'
import { json } from './reply.ts'
import { createApiServer } from '../api/server.ts'
import { send } from '../api/testing/client.ts'
import { startManagerFixture } from '../api/testing/manager-steps.ts'
import { firstMissing, testUnless } from '../base/testing/needs.ts'
import { loadNative } from '../host/addon.ts'
import { createCallerIdentifier, grantSocketAccess } from './socket-callers.ts'

const native = loadNative()
const missingAddon = native.type === 'absent' ? { need: 'addon', reason: native.reason } : undefined
const rootTest = testUnless(firstMissing('root') ?? missingAddon)

const [SKEIN, READERS, SOCKET_GROUP, ANN] = [12_001, 12_002, 12_003, 12_010]
const MARKER = 'correct-horse'

/** A client script that sends one request and prints the status and body. */
const CLIENT_SCRIPT = `
const [socketPath, method, path, body] = process.argv.slice(1)
require('http').request({ socketPath, method, path }, async (answer) => {
  process.stdout.write(answer.statusCode + ' ')
  for await (const chunk of answer) process.stdout.write(chunk)
}).end(body)`

interface Fixture {
  readonly socketPath: string
  readonly as: (
    groups: readonly number[],
    method: string,
    path: string,
    body?: object,
  ) => Promise<string>
}

/** Starts a manager with the groups above and a service that has a secret environment variable. */
async function createFixture(t: ExecutionContext): Promise<Fixture> {
  const node = await startManagerFixture()
  const directory = await mkdtemp(join(tmpdir(), 'skein-callers-'))
  const files = { passwd: join(directory, 'passwd'), group: join(directory, 'group') }
  await writeFile(files.passwd, `ann:x:${ANN}:${ANN}::/:/bin/sh\n`)
  await writeFile(files.group, `skein:x:${SKEIN}:\nskein-readers:x:${READERS}:\n`)
  await chmod(directory, 0o755)
  const socketPath = join(directory, 'skein.sock')
  const callers = createCallerIdentifier(native, socketPath, files)
  const server = await createApiServer({ ...node.components, callers }, { socketPath })
  t.teardown(async () => {
    await server.close()
    await node.close()
    await rm(directory, { recursive: true })
  })
  t.is((await stat(socketPath)).mode & 0o777, 0o660)
  await grantSocketAccess(socketPath, files)
  t.is((await stat(socketPath)).mode & 0o777, 0o666)
  const ContainerSpec = { Image: 'web:1', Env: [`PASSWORD=${MARKER}`, 'PLAIN'] }
  const body = { Name: 'web', TaskTemplate: { ContainerSpec } }
  const created = await send(socketPath, { method: 'POST', path: '/services/create', body })
  t.is(created.status, 201, created.text)
  return {
    socketPath,
    async as(groups, method, path, requestBody) {
      const identity = [`--reuid=${ANN}`, `--regid=${ANN}`, `--groups=${[ANN, ...groups].join()}`]
      const args = [process.execPath, '-e', CLIENT_SCRIPT, socketPath, method, path]
      if (requestBody !== undefined) args.push(JSON.stringify(requestBody))
      const { stdout } = await promisify(execFile)('setpriv', [...identity, ...args])
      return stdout
    },
  }
}

const network = { Name: 'back' }

plainTest('read-only users see image history with the values of variables redacted', (t) => {
  const body = [{ CreatedBy: `ENV PASSWORD=${MARKER}` }, { CreatedBy: 'COPY app /' }]
  t.deepEqual(
    redactReply({ user: 'ann', access: 'read' }, json(body)),
    json([{ CreatedBy: 'ENV PASSWORD=******' }, { CreatedBy: 'COPY app /' }]),
  )
})

rootTest('members of skein-readers can read, but secrets and variables are redacted', async (t) => {
  const { as, socketPath } = await createFixture(t)
  for (const path of ['/services/web', '/services', '/tasks']) {
    const unredacted = await send(socketPath, { path })
    t.true(unredacted.text.includes(MARKER), `root sees it in ${path}`)
    const readerView = await as([READERS], 'GET', path)
    t.regex(readerView, /^200 .*"PASSWORD=\*\*\*\*\*\*","PLAIN"/)
    t.false(readerView.includes(MARKER))
  }
  const swarm = await as([READERS], 'GET', '/swarm')
  t.regex(swarm, /"JoinTokens":{"Worker":"\*\*\*\*\*\*","Manager":"\*\*\*\*\*\*"}/)
  t.false(/SWMTKN/.test(swarm))
  t.regex(
    await as([READERS], 'GET', '/images/get?names=web:1'),
    /^403 /,
    'image files may contain secrets',
  )
  const denied = await as([READERS], 'POST', '/networks/create', network)
  t.regex(denied, /^403 .*ann has read-only access: changes require root or the group skein /)
  t.regex(denied, /usermod --append --groups skein ann/)
})

rootTest('members of skein and of the group that owns the socket can make changes', async (t) => {
  const { as, socketPath } = await createFixture(t)
  t.regex(await as([SKEIN], 'POST', '/networks/create', network), /^201 /)
  t.true((await as([SKEIN], 'GET', '/services/web')).includes(MARKER))
  const other = { Name: 'front' }
  t.regex(await as([SOCKET_GROUP], 'POST', '/networks/create', other), /^403 /)
  await chown(socketPath, 0, SOCKET_GROUP)
  t.regex(await as([SOCKET_GROUP], 'POST', '/networks/create', other), /^201 /)
})

rootTest(
  'requests from any other user are rejected with an error naming the required groups',
  async (t) => {
    const { as } = await createFixture(t)
    const message =
      /^403 .*user ann may not use this node: changes require the group skein, reading requires skein-readers/
    for (const path of ['/info', '/_ping', '/events', '/nonsense']) {
      t.regex(await as([], 'GET', path), message)
    }
    t.regex(await as([], 'POST', '/networks/create', network), message)
  },
)

rootTest('the socket mode is unchanged if the groups do not exist', async (t) => {
  const { socketPath } = await createFixture(t)
  const none = join(dirname(socketPath), 'none')
  await grantSocketAccess(socketPath, { passwd: none, group: none })
  t.is((await stat(socketPath)).mode & 0o777, 0o660)
})
