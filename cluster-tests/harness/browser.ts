/** Drives the dashboard in the system's Chromium, and serves it with `skein ui`. */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import axe from 'axe-core'
import { chromium, type Browser, type BrowserContextOptions } from 'playwright-core'
import type { Page, Request } from 'playwright-core'
import { SKEIN, SLOWDOWN_FACTOR, type Daemon } from '../../scripts/daemon-process.ts'
import { writeContexts } from '../../src/cli/client/contexts.ts'

/** Only a failing test waits this long. */
const TIMEOUT_MS = 90_000 * SLOWDOWN_FACTOR
const NETWORK_CHANGED = 'net::ERR_NETWORK_CHANGED'

export const DESKTOP = { viewport: { width: 1360, height: 850 } } as const
export const PHONE = {
  viewport: { width: 375, height: 740 },
  isMobile: true,
  hasTouch: true,
} as const

/** Markup, an escape sequence and a right-to-left override, all of which must stay text. */
export const HOSTILE_TEXT = '<img src=x onerror=alert(1)>"\'\u001B[2J\u202Egnp'
/** {@link HOSTILE_TEXT} as it must appear on a page. */
export const HOSTILE_TEXT_SHOWN = String.raw`<img src=x onerror=alert(1)>"'\u001b[2J\u202egnp`

/** A running `skein ui`. */
export class DashboardProcess {
  /** Includes the one-time key. */
  readonly link: string
  readonly #child: ChildProcess

  private constructor(link: string, child: ChildProcess) {
    this.link = link
    this.#child = child
  }

  static start(
    daemon: Pick<Daemon, 'socket'>,
    ...flags: readonly string[]
  ): Promise<DashboardProcess> {
    return this.#spawn(['--host', `unix://${daemon.socket}`, 'ui', '--port', '0', ...flags])
  }

  /** Serves a context for each daemon. The contexts are saved under `directory`. */
  static startFor(
    daemons: Readonly<Record<string, Pick<Daemon, 'socket'>>>,
    directory: string,
  ): Promise<DashboardProcess> {
    const env = { XDG_CONFIG_HOME: directory, SKEIN_HOST: '', DOCKER_HOST: '', SKEIN_CONTEXT: '' }
    const entries = Object.entries(daemons).map(
      ([name, { socket }]) => [name, { host: `unix://${socket}`, description: '' }] as const,
    )
    writeContexts(env, { current: 'default', contexts: Object.fromEntries(entries) })
    return this.#spawn(['ui'], env)
  }

  static async #spawn(args: readonly string[], settings = {}): Promise<DashboardProcess> {
    const env = { ...process.env, ...settings }
    const child = spawn(SKEIN, args, { env, stdio: ['ignore', 'pipe', 'pipe'] })
    const link = await new Promise<string>((resolve, reject) => {
      let output = ''
      const read = (chunk: Buffer): void => {
        output += chunk.toString()
        const [, found] = /(http:\/\/\S+#key=\S+)\s/.exec(output) ?? []
        if (found !== undefined) resolve(found)
      }
      child.stdout.on('data', read)
      child.stderr.on('data', read)
      child.once('close', () => reject(new Error(`skein ui exited: ${output}`)))
    })
    return new DashboardProcess(link, child)
  }

  signal(signal: NodeJS.Signals): void {
    this.#child.kill(signal)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#child.exitCode !== null || this.#child.signalCode !== null) return
    this.#child.kill('SIGKILL')
    await once(this.#child, 'exit')
  }
}

/** A headless Chromium that can reach nothing but loopback addresses. */
export class TestBrowser {
  readonly #browser: Browser

  private constructor(browser: Browser) {
    this.#browser = browser
  }

  static async launch(): Promise<TestBrowser> {
    const path = execFileSync('sh', ['-c', 'command -v chromium'], { encoding: 'utf8' })
    const args = ['--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*']
    return new TestBrowser(await chromium.launch({ executablePath: path.trim(), args }))
  }

  /** Opens an empty tab with a profile of its own. */
  async newTab(options: BrowserContextOptions = {}): Promise<Tab> {
    const context = await this.#browser.newContext({ ...DESKTOP, ...options })
    context.setDefaultTimeout(TIMEOUT_MS)
    return new Tab(await context.newPage())
  }

  /** Follows a link with a key or a token in a new profile, and waits for the swarm's state. */
  async open(link: string, options: BrowserContextOptions = {}): Promise<Tab> {
    const tab = await this.newTab(options)
    await tab.goto(link)
    return tab
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#browser.close()
  }
}

export class Tab {
  readonly page: Page
  /** Uncaught errors, policy violations, alerts and requests to other hosts. */
  readonly #errors: string[] = []
  readonly #received: Promise<string>[] = []

  constructor(page: Page) {
    this.page = page
    page.on('pageerror', (error) => this.#errors.push(`uncaught: ${error.stack}`))
    page.on('dialog', (dialog) => {
      this.#errors.push(`dialog: ${dialog.message()}`)
      void dialog.dismiss()
    })
    page.on('console', (message) => {
      // Tests cause failed requests on purpose, and check how the page reports them.
      const isRequest = /^(Failed to load resource|WebSocket connection)/.test(message.text())
      if (message.type() === 'error' && !isRequest) this.#errors.push(`console: ${message.text()}`)
    })
    page.on('request', (request) => {
      const { host } = new URL(request.url())
      if (request.isNavigationRequest() || host === '' || host === new URL(page.url()).host) return
      this.#errors.push(`request to another host: ${request.url()}`)
    })
    page.on('response', (response) => {
      // The body is gone if the page has cancelled the request.
      if (response.request().resourceType() === 'fetch') {
        this.#received.push(response.text().catch(() => ''))
      }
    })
    page.on('websocket', (socket) => {
      socket.on('framereceived', ({ payload }) => {
        this.#received.push(Promise.resolve(payload.toString()))
      })
    })
  }

  /** Loads a link, or a path of the same dashboard, and waits until its view is shown. */
  async goto(path: string): Promise<void> {
    const { href } = new URL(path, this.page.url())
    while (!(await this.#load(href))) await this.page.goto('about:blank')
    await this.page.locator('.page').first().waitFor()
  }

  /** Returns false if Chromium cancelled the load, as it does when a daemon adds an interface. */
  async #load(url: string): Promise<boolean> {
    let isCancelled = false
    const onFailure = (request: Request): void => {
      const isData = request.resourceType() === 'fetch'
      isCancelled ||= !isData && request.failure()?.errorText === NETWORK_CHANGED
    }
    this.page.on('requestfailed', onFailure)
    try {
      await this.page.goto(url)
      return !isCancelled
    } catch (error) {
      if (String(error).includes(NETWORK_CHANGED)) return false
      throw error
    } finally {
      this.page.off('requestfailed', onFailure)
    }
  }

  /** Returns all data that the page has received so far, to search it for secrets. */
  async received(): Promise<string> {
    return (await Promise.all(this.#received)).join('\n')
  }

  /**
   * Returns what axe finds on the page as it is now, whether the page is wider than the screen,
   * and the errors since the last call. Tests expect an empty list.
   */
  async findings(): Promise<string[]> {
    const { page } = this
    if (await page.evaluate('window.axe === undefined')) await page.evaluate(axe.source)
    const violations = await page.evaluate<axe.Result[]>(
      "axe.run({ resultTypes: ['violations'], preload: false }).then((result) => result.violations)",
    )
    const width = await page.evaluate<number>('document.documentElement.scrollWidth')
    const isTooWide = width > (page.viewportSize()?.width ?? width)
    return [
      ...violations.flatMap(({ id, nodes }) =>
        nodes.map(({ html, failureSummary }) => `${id}: ${html}: ${failureSummary}`),
      ),
      ...(isTooWide ? [`the page scrolls sideways: it is ${width} px wide`] : []),
      ...this.#errors.splice(0),
    ]
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.page.context().close()
  }
}
