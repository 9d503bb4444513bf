/** Deploys stacks and reads the plain tables in Chromium, against a manager and a worker. */
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { Locator } from 'playwright-core'
import { SKEIN, api, run, skeinOk, until } from '../../scripts/daemon-process.ts'
import type { ServiceJson } from '../../src/api/services/service-json.ts'
import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import {
  DashboardProcess,
  HOSTILE_TEXT,
  HOSTILE_TEXT_SHOWN,
  PHONE,
  TestBrowser,
  type Tab,
} from '../harness/browser.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const missing = firstMissing('chromium')
const browserTest = testUnless(missing).serial

/** Every secret value in this file starts with this text. */
const SECRET = 'hunter2'
const LABELS = `labels: {note: ${JSON.stringify(HOSTILE_TEXT)}}`

const SHOP = `services:
  web:
    image: ${IMAGE}
    environment: [PASSWORD]
    secrets: [key]
    configs: [site]
    volumes: ["data:/data"]
    deploy:
      replicas: \${REPLICAS:-1}
      placement: {constraints: [node.role==manager]}
networks:
  default: {${LABELS}}
volumes:
  data: {${LABELS}}
secrets:
  key: {environment: KEY, ${LABELS}}
configs:
  site: {content: hello, ${LABELS}}
`
const WITH_EXTRA = SHOP.replace(
  'networks:',
  `  extra:\n    image: ${IMAGE}\n    deploy: {replicas: 0}\nnetworks:`,
)

const resources = new AsyncDisposableStack()
const swarm = resources.use(new TestSwarm(2, 110))
const manager = swarm.node(0)
let browser: TestBrowser
let tab: Tab

test.before(async () => {
  if (missing !== undefined) return
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  browser = resources.use(await TestBrowser.launch())
  tab = await browser.open(resources.use(await DashboardProcess.start(manager)).link)
})
test.after.always(() => resources.disposeAsync())

const button = (name: string): Locator => tab.page.getByRole('button', { name, exact: true })
const field = (name: string): Locator => tab.page.getByLabel(name, { exact: true })
const row = (text: string): Locator => tab.page.getByRole('row').filter({ hasText: text }).first()
const serviceNames = async (): Promise<string[]> =>
  (await skeinOk(manager, 'service', 'ls', '--format', '{{.Name}}')).split('\n').filter(Boolean)

async function drop(files: Readonly<Record<string, Uint8Array>>): Promise<void> {
  const entries = Object.entries(files).map(([name, bytes]) => [name, [...bytes]])
  const dataTransfer = await tab.page.evaluateHandle(`{
    const transfer = new DataTransfer()
    for (const [name, bytes] of ${JSON.stringify(entries)}) transfer.items.add(new File([new Uint8Array(bytes)], name))
    transfer
  }`)
  await field('Stack file').dispatchEvent('drop', { dataTransfer })
}

browserTest(
  'a key that refers to a local file is refused with its line, and the text stays',
  async (t) => {
    await tab.goto('/stacks')
    await tab.page.getByText('There are no stacks').waitFor()
    t.deepEqual(await tab.findings(), [])
    await tab.page.getByRole('link', { name: 'Deploy a stack' }).click()
    const text = `services:\n  web:\n    image: ${IMAGE}\n    env_file: web.env\n    build: .\n`
    await field('Name').fill('shop')
    await field('Stack file').fill(text)
    await button('Dry run').click()
    t.regex(
      await tab.page.getByRole('alert').innerText(),
      /services\.web\.env_file: refers to a local file.*environment/,
    )
    await button('Line 4').click()
    const selection =
      '(({ value, selectionStart, selectionEnd }) => value.slice(selectionStart, selectionEnd))'
    t.is(await tab.page.evaluate(`${selection}(document.activeElement)`), '    env_file: web.env')
    t.is(await button('Deploy').count(), 0)
    t.deepEqual(await tab.findings(), [])
    await tab.page.goBack()
    await tab.page.goForward()
    t.is(await field('Stack file').inputValue(), text)
  },
)

browserTest('a pasted stack is deployed only after a dry run of the same text', async (t) => {
  await field('Stack file').fill(WITH_EXTRA)
  await field('Variables').fill(`KEY=${SECRET}-key\nPASSWORD=${SECRET}-old`)
  await button('Dry run').click()
  const changes = await field('Changes').innerText()
  t.regex(changes, /create\s+secret shop_key/)
  t.regex(changes, /create\s+service shop_web\s+start shop_web\.1 on n1/)
  t.deepEqual(await serviceNames(), [])
  t.deepEqual(await tab.findings(), [])

  await field('Stack file').fill(`${WITH_EXTRA}\n`)
  await button('Deploy').waitFor({ state: 'detached' })
  await button('Dry run').click()
  await button('Deploy').click()
  await tab.page.getByText('The swarm has accepted all changes').waitFor()
  t.regex(await tab.page.getByRole('log').innerText(), /Creating service shop_web/)
  await row('shop_web').getByText('1/1').waitFor()
  t.deepEqual(await serviceNames(), ['shop_extra', 'shop_web'])
  t.deepEqual(await tab.findings(), [])
  t.notRegex(
    await tab.page.evaluate<string>('JSON.stringify([localStorage, sessionStorage])'),
    /services:|hunter2/,
  )
})

browserTest('a dropped UTF-16 file updates the stack, and pruning asks first', async (t) => {
  await tab.page.getByRole('link', { name: 'shop', exact: true }).click()
  await tab.page.getByRole('heading', { name: 'shop' }).waitFor()
  t.deepEqual(await tab.findings(), [])
  await tab.page.getByRole('link', { name: 'Deploy a new version' }).click()
  await field('Stack file').waitFor()
  await drop({ 'image.tar': new Uint8Array(512) })
  t.regex(await tab.page.getByRole('alert').innerText(), /image\.tar is not a text file/)
  await drop({
    'compose.yml': Buffer.from(`\uFEFF${SHOP.replaceAll('\n', '\r\n')}`, 'utf16le'),
    '.env': Buffer.from(`KEY=${SECRET}-key\nPASSWORD=${SECRET}-new\nREPLICAS=2`),
  })
  await until('the file is read', async () => (await field('Stack file').inputValue()) === SHOP)
  await tab.page.getByLabel('Remove services').check()
  await button('Dry run').click()
  const changes = await field('Changes').innerText()
  t.regex(changes, /remove\s+service shop_extra/)
  t.regex(changes, /Env\.PASSWORD: \(hidden\) -> \(hidden\)/)
  t.regex(changes, /replace shop_web\.1/)
  await button('Deploy').click()
  t.regex(
    await tab.page.getByRole('dialog').innerText(),
    /shop_extra[^]*skein stack deploy --prune -c stack\.yml shop/,
  )
  t.deepEqual(await tab.findings(), [])
  t.deepEqual(await serviceNames(), ['shop_extra', 'shop_web'])
  await button('Deploy and remove').click()
  await tab.page.getByText('The swarm has accepted all changes').waitFor()
  t.deepEqual(await serviceNames(), ['shop_web'])
  await row('shop_web').getByText('2/2').waitFor()
})

async function openSection(name: string): Promise<void> {
  await tab.page.getByRole('banner').getByRole('link', { name }).click()
  await tab.page.getByRole('heading', { name, exact: true }).waitFor()
}

browserTest('the tables show who uses each object, and hostile labels as text', async (t) => {
  const objects = {
    Networks: 'shop_default',
    Volumes: 'shop_data',
    Secrets: 'shop_key',
    Configs: 'shop_site',
  }
  for (const [section, name] of Object.entries(objects)) {
    await openSection(section)
    await row(name).getByRole('link', { name: 'shop_web' }).waitFor()
    t.true((await row(name).innerText()).includes(`note=${HOSTILE_TEXT_SHOWN}`), section)
    t.deepEqual(await tab.findings(), [], section)
  }
  await api(manager.socket, 'POST', '/configs/create', { Name: 'later', Data: 'eA==' })
  await row('later').getByText('none').waitFor()

  await api(manager.socket, 'POST', '/services/create', {
    Name: 'odd',
    Labels: { 'com.docker.stack.namespace': HOSTILE_TEXT },
    TaskTemplate: {
      ContainerSpec: { Image: IMAGE },
      Placement: { Constraints: ['node.labels.no==1'] },
    },
  })
  await openSection('Stacks')
  await tab.page.getByRole('link', { name: HOSTILE_TEXT_SHOWN }).waitFor()
  t.deepEqual(await tab.findings(), [])
  await tab.page.getByRole('link', { name: HOSTILE_TEXT_SHOWN }).click()
  await row('odd').waitFor()
  t.is(await tab.page.getByRole('heading', { level: 1 }).innerText(), HOSTILE_TEXT_SHOWN)

  await openSection('Audit log')
  await tab.page.getByRole('searchbox').fill('shop_extra removed')
  t.regex(await row('shop_extra removed').innerText(), /n1\s+stack deploy/)
  t.deepEqual(await tab.findings(), [])
})

browserTest(
  'the alerts page shows firing alerts and a failing webhook without its path',
  async (t) => {
    await using receiver = createServer((_request, response) =>
      response.writeHead(500, { Connection: 'close' }).end(),
    )
    await once(receiver.listen(0, '127.110.0.1'), 'listening')
    const URL = `http://127.110.0.1:${(receiver.address() as AddressInfo).port}/${SECRET}-hook`
    await api(manager.socket, 'POST', '/skein/alerts', { URL, Name: 'pager', For: 1e9 })
    await until('a delivery fails', async () =>
      /"LastError":"[^"]/.test(JSON.stringify(await api(manager.socket, 'GET', '/skein/alerts'))),
    )
    await openSection('Alerts')
    await row('pager').getByText('failing').waitFor()
    await tab.page
      .getByRole('table', { name: 'Firing alerts' })
      .getByRole('cell', { name: 'odd', exact: true })
      .waitFor()
    t.deepEqual(await tab.findings(), [])
  },
)

/** Deploys with Compose rules. It has local files, a data folder and a share with a password. */
const TILL = `services:
  app:
    image: ${IMAGE}
    environment: {PASSWORD: '${SECRET}$$x{{y}}', ${JSON.stringify(HOSTILE_TEXT)}: '1'}
    volumes: ['./site:/site:ro', './state:/state']
    secrets: [key]
    security_opt: ['no-new-privileges:true']
    mem_limit: 64m
    ${LABELS}
    deploy: {placement: {constraints: [node.role==manager]}}
  report:
    image: ${IMAGE}
    command: ['true']
    deploy: {labels: {skein.schedule: '0 3 1 1 *'}}
  share:
    image: ${IMAGE}
    volumes: ['share:/share']
    deploy: {replicas: 0}
volumes:
  share: {driver_opts: {type: cifs, device: //127.0.0.1/a, o: 'username=a,password=${SECRET}'}}
secrets:
  key: {file: key.txt}
`

function writeProject(name: string, content: string): string {
  const directory = join(swarm.directory, name)
  for (const folder of ['site', 'state']) mkdirSync(join(directory, folder), { recursive: true })
  writeFileSync(join(directory, 'site/index.html'), 'hello')
  writeFileSync(join(directory, 'key.txt'), SECRET)
  writeFileSync(join(directory, 'compose.yml'), content)
  return join(directory, 'compose.yml')
}

async function specs() {
  const services = (await api(manager.socket, 'GET', '/services')) as ServiceJson[]
  return Object.fromEntries(services.map(({ Spec, Version }) => [Spec.Name, { Spec, Version }]))
}

/** Deploys the stack's definition with one edit, and checks that nothing else changes. */
async function checkEditing(t: ExecutionContext, stack: string): Promise<void> {
  const before = await specs()
  await tab.goto(`/stacks/_deploy?name=${stack}`)
  await tab.page.getByText('but not shown: the local files at /site').waitFor()
  await button('Dry run').click()
  await tab.page.getByText('No changes.').waitFor()
  t.deepEqual(await tab.findings(), [])

  const text = await field('Stack file').inputValue()
  await field('Stack file').fill(text.replace('memory: 64M', 'memory: 96M'))
  await button('Dry run').click()
  await button('Deploy').click()
  await tab.page.getByText('The swarm has accepted all changes').waitFor()
  const after = await specs()
  const name = `${stack}_app`
  const expected = JSON.stringify(before[name]?.Spec).replace(
    `:${64 * 2 ** 20}`,
    `:${96 * 2 ** 20}`,
  )
  t.deepEqual(after, { ...before, [name]: { ...after[name], Spec: JSON.parse(expected) } })
}

browserTest('a new version of a Compose project changes only what was edited', async (t) => {
  await skeinOk(manager, 'deploy', '--file', writeProject('till', TILL))
  await checkEditing(t, 'till')
  await tab.page.getByText('Its services are shown below').waitFor()
  await field('Stack file').fill((await field('Stack file').inputValue()).replace('96M', '64M'))
  await button('Discard the edits and reload').waitFor()
  await button('Dry run').click()
  await tab.page.getByText('Reload the definition, and then edit it again').waitFor()
  await button('Discard the edits and reload').click()
  await button('Discard the edits and reload').waitFor({ state: 'detached' })
  t.regex(await field('Stack file').inputValue(), /memory: 96M/)
})

browserTest('a definition shows names without values, and a job shows its runs', async (t) => {
  await tab.goto('/services/till_app?tab=definition')
  t.regex(await row('/site').innerText(), /read-only, files from skein deploy/)
  t.regex(await row('till_key').innerText(), /secret\s+\/run\/secrets\/key/)
  t.regex(await row('till_default').innerText(), /app/)
  t.true((await row('note').innerText()).includes(HOSTILE_TEXT_SHOWN))
  const variables = tab.page.getByRole('list', { name: 'Variables' })
  t.true((await variables.getByRole('listitem').allInnerTexts()).includes('PASSWORD'))
  await tab.page.getByText('96MiB').waitFor()
  t.deepEqual(await tab.findings(), [])

  await tab.goto('/services/till_report')
  await tab.page.getByText('0 3 1 1 *').waitFor()
  await button('Run now').click()
  await tab.page.getByRole('dialog').getByRole('button', { name: 'Run now' }).click()
  await row('manual').getByText('completed').waitFor()
  t.deepEqual(await tab.findings(), [])
})

browserTest('the volumes of all nodes show their copies, also on a phone', async (t) => {
  await skeinOk(manager, 'volume', 'copy', '--from', 'n1', '--to', 'n2', 'shop_data')
  await using readOnly = await DashboardProcess.start(manager, '--read-only')
  await using phone = await browser.open(readOnly.link, { ...PHONE, colorScheme: 'dark' })
  const texts = {
    '/volumes?size=1': /^from n1, /,
    '/services/till_share?tab=definition': /type cifs/,
    '/services/till_report': /^manual$/,
    '/stacks/till': /^till_app$/,
  }
  for (const [path, text] of Object.entries(texts)) {
    await phone.goto(path)
    await phone.page.getByText(text).first().waitFor()
    t.is(await phone.page.getByRole('button', { name: 'Remove' }).count(), 0, path)
    t.deepEqual(await phone.findings(), [], path)
  }
  t.false((await phone.received()).includes(SECRET))
})

/** Checks the dialog's text, and confirms it by typing `name`. */
async function remove(t: ExecutionContext, name: string, effects: RegExp): Promise<void> {
  const dialog = tab.page.getByRole('dialog')
  await dialog.getByRole('list', { name: 'Kept' }).waitFor()
  t.regex(await dialog.innerText(), effects)
  t.true(await dialog.locator('[type=submit]').isDisabled())
  t.deepEqual(await tab.findings(), [])
  await dialog.getByRole('textbox').fill(name)
  await dialog.locator('[type=submit]').click()
  await tab.page.getByText(`Removed ${name}`).last().waitFor()
}

browserTest('a removal says what goes and what stays, and needs the name', async (t) => {
  await tab.goto('/services/till_share')
  await button('Remove').click()
  await remove(t, 'till_share', /Kept\s+The volume till_share[^]*skein service rm till_share/)
  await tab.goto('/stacks/till')
  await button('Remove').click()
  await remove(t, 'till', /services till_app, till_report[^]*till_key[^]*till_default[^]*Kept/)
  t.deepEqual(await serviceNames(), ['odd', 'shop_web'])
  t.notRegex(await skeinOk(manager, 'network', 'ls'), /till/)
  t.notRegex(await skeinOk(manager, 'secret', 'ls'), /till/)
  t.regex(await skeinOk(manager, 'volume', 'ls'), /till_/)

  await openSection('Volumes')
  await button('Remove shop_data from n2').click()
  t.is(await button('Remove shop_data from n1').count(), 0)
  await remove(t, 'shop_data', /on n1 \(live\)[^]*skein volume rm --node n2 shop_data/)
  await button('Remove shop_data from n2').waitFor({ state: 'detached' })
  t.notRegex(await skeinOk(swarm.node(1), 'volume', 'ls'), /shop_data/)
})

browserTest(
  'a new version of a stack from a bundle changes only what was edited (long)',
  async (t) => {
    const file = writeProject(
      'kiosk',
      TILL.slice(0, TILL.indexOf('  report:')).replace(/ +secrets:.*\n/, ''),
    )
    const bundle = join(swarm.directory, 'kiosk.skein')
    const env = {
      SKEIN_HOST: `unix://${manager.socket}`,
      XDG_CONFIG_HOME: join(swarm.directory, 'keys'),
    }
    const commands = [
      ['trust', 'init'],
      ['bundle', 'create', '--compose', '-c', file, '-o', bundle],
      ['bundle', 'apply', bundle],
    ]
    for (const words of commands) {
      const { code, stderr } = await run(SKEIN, words, { env })
      t.is(code, 0, stderr)
    }
    await checkEditing(t, 'kiosk')
  },
)

browserTest('no response has contained a secret value', async (t) => {
  const received = await tab.received()
  t.regex(received, /PASSWORD=\*+/)
  t.false(received.includes(SECRET))
  t.false(received.includes(Buffer.from(`${SECRET}-key`).toString('base64')))
})

browserTest('a worker and the read-only role say why they cannot deploy', async (t) => {
  await using onWorker = await DashboardProcess.start(swarm.node(1))
  await using phone = await browser.open(onWorker.link, { ...PHONE, colorScheme: 'dark' })
  const texts = {
    '/stacks/shop': 'shop_web',
    '/stacks/_deploy': 'Open the dashboard on n1',
    '/networks': 'shop_default',
    '/volumes': 'There are no volumes on n2',
    '/secrets': 'only be shown on a manager',
  }
  for (const [path, text] of Object.entries(texts)) {
    await phone.goto(path)
    await phone.page.getByText(text).first().waitFor()
    t.deepEqual(await phone.findings(), [], path)
  }
  await using readOnly = await DashboardProcess.start(manager, '--read-only')
  await using reader = await browser.open(readOnly.link)
  await reader.goto('/stacks/_deploy')
  await reader.page.getByText('The read-only role cannot deploy stacks').waitFor()
  t.is(await reader.page.getByRole('textbox').count(), 0)
})
