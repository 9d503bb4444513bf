/** Serves the dashboard on the port of `--ui-addr`. Without that flag, none of it is loaded. */
import type { Duplex } from 'node:stream'
import type { Caller } from '../../api/access/callers.ts'
import type { Dashboard, DashboardEndpoint } from './interfaces.ts'
import type { DashboardTokens } from './tokens.ts'
import { Lazy } from '../../base/lazy.ts'
import type { Startup } from '../../daemon/wiring/startup.ts'

export class NodeDashboard implements Dashboard {
  readonly #startup: Startup
  readonly #tokens: Lazy<DashboardTokens>
  #endpoint: DashboardEndpoint | undefined

  constructor(startup: Startup) {
    this.#startup = startup
    this.#tokens = new Lazy(async () => {
      const module = await import('./tokens.ts')
      return module.DashboardTokens.open(startup.base, startup.options.dataDirectory)
    })
  }

  tokens(): Promise<DashboardTokens> {
    return this.#tokens.get()
  }

  endpoint(): DashboardEndpoint | undefined {
    return this.#endpoint
  }

  /** Opens the port. The dashboard is a client of the API, so it starts later and stops earlier. */
  async serve(nodeName: string, connect: (caller: Caller) => Duplex): Promise<void> {
    const { options, base, started } = this.#startup
    const { dataDirectory, uiPort } = options
    if (uiPort === undefined) return
    const { openDashboardPort } = await import('./server/dashboard-port.ts')
    const components = { ...base, dataDirectory, nodeName, connect, tokens: () => this.tokens() }
    this.#endpoint = started.use(await openDashboardPort(components, uiPort))
  }
}
