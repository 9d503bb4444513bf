/** Reaches the dashboard of a real daemon, on its HTTPS port and with `skein ui` over SSH. */
import { spawn } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { Visitor, type OpenSocket } from '../../src/features/dashboard/server/testing/visitor.ts'
import { TestBrowser } from '../harness/browser.ts'
import { installFakeSsh } from '../harness/ssh.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const ADDRESS = '127.104.0.1:9443'
const CHANGES = '/stream/skein/changes'

const swarm = new TestSwarm(1, 104, [{ env: { SKEIN_UI_ADDR: ADDRESS } }])
const daemon = swarm.node(0)

const certificate = (): string =>
  readFileSync(join(daemon.dataDirectory, 'ui-certificate.pem'), 'utf8')
const createLink = (...args: string[]): Promise<string> => skeinOk(daemon, 'ui', 'token', ...args)
const signIn = async (...args: string[]) =>
  Visitor.signedIn(await createLink(...args), certificate())

/** Opens a shell whose process can be recognised by `marker`. */
async function openShell(visitor: Visitor, marker: string): Promise<OpenSocket> {
  const shell = await visitor.open(
    `/shell/web.1?command=sh&command=-s&command=${marker}&rows=30&columns=90`,
  )
  shell.type('echo started-$((1+1))\n')
  await shell.waitFor('started-2')
  return shell
}

async function isRunning(marker: string): Promise<boolean> {
  const script = 'cat /proc/[0-9]*/cmdline; true'
  return (await skeinOk(daemon, 'exec', 'web.1', 'sh', '-c', script)).includes(marker)
}

async function untilShellExits(marker: string): Promise<void> {
  await until(`the shell ${marker} to exit`, async () => !(await isRunning(marker)))
}

/** Opens a shell that is busy with a silent command, so that only a hang-up can end it. */
async function openBusyShell(visitor: Visitor, marker: string): Promise<OpenSocket> {
  const shell = await openShell(visitor, marker)
  shell.type('echo busy-$((1+1)); sleep 1000\n')
  await shell.waitFor('busy-2')
  await until(`the shell ${marker} to be listed`, () => isRunning(marker))
  return shell
}

test.before(async () => {
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const flags = ['--detach', '--name', 'web', '--env', 'PASSWORD=hunter2', '--stop-signal', 'KILL']
  await skeinOk(daemon, 'service', 'create', ...flags, IMAGE)
  await swarm.untilRunning(daemon, 1)
})

test.after.always(() => swarm[Symbol.asyncDispose]())

test.serial('a token comes with the link and the fingerprint, and is read-only', async (t) => {
  const { fingerprint256: fingerprint } = new X509Certificate(certificate())
  const { stdout: link, stderr } = await skein(daemon, 'ui', 'token', 'wall')
  t.true(link.startsWith(`https://${ADDRESS}/#key=`))
  t.true(stderr.includes(fingerprint))
  const info = await skeinOk(daemon, 'info')
  t.true(info.includes(`Dashboard: https://${ADDRESS}\n`) && info.includes(fingerprint), info)

  const visitor = await Visitor.signedIn(link, certificate())
  t.deepEqual((await visitor.get('/session')).json, { Role: 'read-only', User: 'token:wall' })
  t.regex((await visitor.get('/api/containers/web.1/json')).text, /PASSWORD=\*{6}/)
  t.like(await visitor.send('POST', '/actions', { type: 'restart', service: 'web' }), {
    status: 403,
  })
  t.like(await (await visitor.open('/shell/web.1')).ended, { status: 403 })
  t.false(daemon.log().includes(visitor.key))
})

testRequiring('chromium').serial(
  'a browser follows an http:// link to HTTPS and signs in',
  async (t) => {
    await using browser = await TestBrowser.launch()
    const link = (await createLink('browser')).replace('https:', 'http:')
    await using tab = await browser.open(link, { ignoreHTTPSErrors: true })
    t.is(tab.page.url(), `https://${ADDRESS}/`)
    t.deepEqual(await tab.findings(), [])
  },
)

test.serial('the full role can act and deploy, and the audit log names the token', async (t) => {
  const visitor = await signIn('--role', 'full', 'ann')
  const label = { type: 'add-label', node: 'n1', key: 'zone', value: 'a' }
  t.like(await visitor.send('POST', '/actions', label), { status: 200 })
  const Content = `services: {idle: {image: "${IMAGE}", deploy: {replicas: 0}}}`
  const deployed = await visitor.send('POST', '/api/skein/stacks/shop/deploy', { Content })
  t.is(deployed.status, 200, deployed.text)
  const audit = await skeinOk(daemon, 'audit', '--filter', 'user=token:ann')
  t.regex(audit, /token:ann +n1 +node update +node n1 changed/)
  t.regex(audit, /token:ann +n1 +stack deploy +service shop_idle created/)
})

testRequiring('chromium').serial('the daemon serves the editor, and removes a stack', async (t) => {
  await using browser = await TestBrowser.launch()
  const link = await createLink('--role', 'full', 'editor')
  await using tab = await browser.open(link, { ignoreHTTPSErrors: true })
  const { page } = tab
  await tab.goto('/stacks/_deploy?name=shop')
  t.regex(await page.getByLabel('Stack file').inputValue(), /idle:[^]*replicas: 0/)
  await tab.goto('/stacks/shop')
  await page.getByRole('button', { name: 'Remove' }).click()
  await page.getByRole('textbox').fill('shop')
  await page.keyboard.press('Enter')
  await page.getByText('Removed shop').waitFor()
  const audit = await skeinOk(daemon, 'audit', '--filter', 'user=token:editor')
  t.regex(audit, /stack rm +service shop_idle removed/)
})

test.serial('a stopped service’s volume stays, and half a surrogate pair is refused', async (t) => {
  const visitor = await signIn('--role', 'full', 'careless')
  await skeinOk(daemon, 'service', 'create', '--name', 'db', '--mount', 'src=data,dst=/data', IMAGE)
  await skeinOk(daemon, 'service', 'scale', 'db=0')
  const removal = { type: 'remove-volume', node: 'n1', volume: 'data' }
  t.like(await visitor.send('POST', '/actions', removal), {
    status: 400,
    json: { message: 'This volume is used by db.' },
  })
  const half = '%ED%A0%80'
  t.like(await visitor.get(`/api/skein/stacks/${half}/definition`), { status: 400 })
  t.like(await visitor.send('POST', `/api/skein/stacks/${half}/plan`, { Content: '' }), {
    status: 400,
  })
  t.like(await (await visitor.open(`/shell/${half}`)).ended, { status: 404 })
})

test.serial(
  'a shell is resized, reports its exit code, and ends when its tab closes',
  async (t) => {
    const visitor = await signIn('--role', 'full', 'shells')
    const shell = await openShell(visitor, 'first-shell')
    shell.type('stty size\n')
    await shell.waitFor('30 90')
    for (const columns of [100, 110, 120]) shell.socket.send(JSON.stringify({ rows: 40, columns }))
    await until('the new size', () => {
      shell.type('stty size\n')
      return Promise.resolve(shell.output.includes('40 120'))
    })
    shell.type('exit 3\n')
    t.deepEqual(await shell.ended, { code: 1000, exitCode: 3 })
    t.like(await (await visitor.open('/shell/nothing')).ended, { status: 404 })

    const confused = await openShell(visitor, 'second-shell')
    confused.socket.send('{"rows":0}')
    t.like(await confused.ended, { status: 400 })
    const abandoned = await openBusyShell(visitor, 'third-shell')
    abandoned.socket.terminate()
    await untilShellExits('third-shell')
  },
)

test.serial('revoking a token ends its streams and shells, and no others', async (t) => {
  const [visitor, other] = await Promise.all([signIn('--role', 'full', 'leaver'), signIn('stayer')])
  const sockets = [await visitor.open(CHANGES), await openBusyShell(visitor, 'revoked-shell')]
  await skeinOk(daemon, 'ui', 'token', '--revoke', 'leaver')
  for (const { ended } of sockets)
    t.like(await ended, { status: 401, message: 'your token was revoked' })
  await untilShellExits('revoked-shell')
  t.like(await visitor.get('/api/info'), { status: 401 })
  t.like(await visitor.signIn(), { status: 401 })
  t.like(await other.get('/api/info'), { status: 200 })
})

test.serial(
  'skein ui works over SSH, and it and the tokens outlast a restart of the daemon',
  async (t) => {
    const bin = join(swarm.directory, 'bin')
    installFakeSsh(bin, daemon)
    const env = { ...process.env, PATH: `${bin}:${process.env['PATH']}`, TMPDIR: bin }
    const ui = spawn(SKEIN, ['-H', 'ssh://ann@n1', 'ui'], {
      env,
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    t.teardown(() => ui.kill('SIGKILL'))
    const visitor = await Visitor.signedIn(String(await once(ui.stdout, 'data')))
    t.regex((await visitor.get('/api/services/web')).text, /PASSWORD=\*{6}/)
    const abandoned = await openBusyShell(visitor, 'remote-shell')
    abandoned.socket.close()
    await untilShellExits('remote-shell')

    const direct = await signIn('lasting')
    const streams = [await visitor.open(CHANGES), await direct.open(CHANGES)]
    for (const stream of streams) await stream.waitFor('"Reset"')
    await daemon.kill('SIGTERM')
    await Promise.all(streams.map(({ ended }) => ended))
    await daemon.start()
    await (await visitor.open(CHANGES)).waitFor('"Reset"')
    // This visitor has the session and trusts only the certificate from before the restart.
    t.like(await direct.get('/api/info'), { status: 200 })

    ui.kill('SIGTERM')
    t.deepEqual(await once(ui, 'exit'), [0, null])
    t.deepEqual(readdirSync(bin), ['skein', 'ssh'])
  },
)
