/** `/alerts`: the firing alerts and the webhooks. The API masks each URL's secret part. */
import type { JSX } from 'preact'
import { Empty } from '../../components/notices.tsx'
import { Table, type Column } from '../../components/table.tsx'
import type { AlertJson, WebhookWithAlertsJson } from '../../../../alerts/api-types.ts'
import { formatGoDuration } from '../../../../../formats/quantity.ts'
import { useResource } from '../../api/use-resource.ts'
import { Badge } from '../../components/badge.tsx'
import { Card } from '../../components/layout.tsx'
import type { StateLabel } from '../../swarm/states.ts'
import { TablePage, timeColumn, useManagerPath } from './table-page.tsx'
import { routePath } from '../../api/api.ts'

/** Deliveries cause no events, so their state has to be polled. */
const REFRESH_MS = 5_000

const ALERT_COLUMNS: readonly Column<AlertJson & { readonly webhook: string }>[] = [
  { title: 'Subject', value: ({ Subject }) => Subject },
  { title: 'Problem', render: ({ Kind }) => <Badge tone="bad" text={Kind} /> },
  { title: 'Cause', value: ({ State, Reason }) => [State, Reason].filter(Boolean).join(': ') },
  { title: 'Fix', value: ({ Advice }) => Advice },
  { title: 'Webhook', value: ({ webhook }) => webhook },
  timeColumn('Began', ({ StartedAt }) => StartedAt),
]

const WEBHOOK_COLUMNS: readonly Column<WebhookWithAlertsJson>[] = [
  { title: 'Webhook', value: ({ Name }) => Name },
  { title: 'Type', value: ({ Type }) => Type },
  { title: 'URL', value: ({ URL }) => URL },
  {
    title: 'Delivery',
    value: (webhook) => `${deliveryLabel(webhook).text} ${webhook.LastError}`,
    render: (webhook) => (
      <>
        <Badge {...deliveryLabel(webhook)} /> {webhook.LastError}
      </>
    ),
  },
  {
    title: 'Alerts after',
    value: ({ For }) => For,
    render: ({ For }) => formatGoDuration(For),
    isNumeric: true,
  },
  { title: 'Firing', value: ({ Firing }) => Firing, isNumeric: true },
  { title: 'Queued', value: ({ Queued }) => Queued, isNumeric: true },
  { title: 'Dropped', value: ({ Dropped }) => Dropped, isNumeric: true },
]

function deliveryLabel({ LastError, Queued }: WebhookWithAlertsJson): StateLabel {
  if (LastError !== '') return { tone: 'bad', text: 'failing' }
  return Queued > 0 ? { tone: 'busy', text: 'sending' } : { tone: 'good', text: 'up to date' }
}

export function Alerts(): JSX.Element {
  const path = useManagerPath(routePath('GET /skein/alerts', { query: { alerts: '1' } }))
  const resource = useResource(path, { refreshMs: REFRESH_MS })
  const empty = (
    <Empty title="There are no webhooks" command="skein alert add --webhook URL">
      Add one to receive alerts in Slack, Discord, Teams, ntfy, Alertmanager or your own service.
    </Empty>
  )
  return (
    <TablePage
      title="Alerts"
      subtitle="Problems that last are sent to each webhook."
      command="skein alert ls"
      managerOnly="Alerts"
      resource={resource}
    >
      {(webhooks) => (
        <>
          <Table
            isMain
            label="Webhooks"
            columns={WEBHOOK_COLUMNS}
            rows={webhooks}
            keyOf={({ ID }) => ID}
            empty={empty}
          />
          {webhooks.length > 0 && <FiringAlerts webhooks={webhooks} />}
        </>
      )}
    </TablePage>
  )
}

function FiringAlerts({
  webhooks,
}: {
  readonly webhooks: readonly WebhookWithAlertsJson[]
}): JSX.Element {
  const rows = webhooks
    .flatMap(({ Name: webhook, Alerts: alerts = [] }) =>
      alerts.map((alert) => ({ ...alert, webhook })),
    )
    .toSorted((a, b) => Date.parse(b.StartedAt) - Date.parse(a.StartedAt))
  return (
    <Card title="Firing alerts">
      <Table
        label="Firing alerts"
        columns={ALERT_COLUMNS}
        rows={rows}
        keyOf={({ ID }) => ID}
        empty={<Empty title="No alert is firing" />}
      />
    </Card>
  )
}
