/**
 * Serves the dashboard on the port of `--ui-addr`. Without that flag, none of it is loaded.
 *
 * The dashboard is a client of the API, which authorises and audits each request. It holds no
 * orchestration logic. `server/` also runs in `skein ui`, and `scripts/dashboard.ts` bundles
 * `web/`. Views render from the stream of changes wherever they can, because workers and cut-off
 * nodes serve it too. They ask for measurements only while they are visible.
 */
import { Lazy } from '../../base/lazy.ts'
import { portStatus } from '../../http/port-settings.ts'
import type { Feature } from '../../daemon/feature.ts'
import type { DashboardEndpoint } from './server/dashboard-port.ts'
import type { DashboardTokens } from './tokens.ts'

export interface DashboardComponents {
  readonly dashboard: {
    /** Tokens can be listed and revoked even while the port is off. @throws STORAGE_CORRUPT */
    tokens(): Promise<DashboardTokens>
    /** Undefined unless the daemon runs with `--ui-addr`. */
    endpoint(): DashboardEndpoint | undefined
  }
}

export const dashboard: Feature<DashboardComponents> = {
  routes: [
    {
      areas: ['skein/ui'],
      load: async () => (await import('./routes.ts')).dashboardRoutes,
    },
  ],
  open({ base, started, api, options: { dataDirectory, uiPort } }) {
    const store = new Lazy(async () =>
      (await import('./tokens.ts')).DashboardTokens.open(base, dataDirectory),
    )
    const tokens = () => store.get()
    let endpoint: DashboardEndpoint | undefined
    return {
      components: { dashboard: { tokens, endpoint: () => endpoint } },
      info: () => [
        ...portStatus('Dashboard', endpoint),
        ...(endpoint?.fingerprint === undefined
          ? []
          : [['Dashboard Fingerprint', endpoint.fingerprint]]),
      ],
      // The dashboard is a client of the API, so it starts later and stops earlier.
      async onListening(connect) {
        if (uiPort === undefined) return
        const { openDashboardPort } = await import('./server/dashboard-port.ts')
        const components = {
          ...base,
          dataDirectory,
          nodeName: api.describe().hostname,
          connect,
          tokens,
        }
        endpoint = started.use(await openDashboardPort(components, uiPort))
      },
    }
  },
}
