/** The button that removes a service, after listing what goes and what stays. */
import type { JSX } from 'preact'
import type { ServiceSummary } from '../../../../../api/changes/change-json.ts'
import { ActionButton } from '../../components/action-button.tsx'
import { Loaded } from '../../components/notices.tsx'
import { RemovalEffects, dataEffects } from '../../components/removal-effects.tsx'
import { useIsManager } from '../../dashboard-context.ts'
import { useService } from './use-service.ts'

interface Props {
  readonly service: ServiceSummary
}

export function RemoveService({ service }: Props): JSX.Element {
  const { Name, Stack } = service
  return (
    <ActionButton
      isDestructive
      text="Remove"
      title={`Remove ${Name}?`}
      action={{ type: 'remove-service', service: Name }}
      doneText={`Removed ${Name}`}
      typeToConfirm={Name}
    >
      {useIsManager() && <Effects service={service} />}
      {Stack !== '' && <p>Deploying the file of the stack {Stack} creates the service again.</p>}
    </ActionButton>
  )
}

function Effects({ service }: Props): JSX.Element {
  return (
    <Loaded resource={useService(service)}>
      {({ Spec }) => {
        const { removed, kept } = dataEffects([Spec])
        return (
          <RemovalEffects
            removed={['The service and its definition, with all tasks and logs', ...removed]}
            kept={[...kept, 'Its image, networks, secrets and configs']}
          />
        )
      }}
    </Loaded>
  )
}
