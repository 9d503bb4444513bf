/** Deploys stacks and reads the plain tables in Chromium, against a manager and a worker. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import test from 'ava'
import type { Locator } from 'playwright-core'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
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
