/** A button that opens a dialog, shows the equivalent command, and then performs an action. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { commandFor, type Action } from '../../actions.ts'
import {
  useCanChange,
  useDashboard,
  useIsConnected,
  useLateFailure,
  useSwarm,
} from '../dashboard-context.ts'
import { useSelection } from '../observable.ts'
import { Dialog, type DialogProps } from './dialog.tsx'
import { managerAdvice } from './notices.tsx'

interface ActionButtonProps extends Pick<
  DialogProps,
  'title' | 'isDestructive' | 'typeToConfirm' | 'obstacle' | 'children'
> {
  /** The text of the button, and by default of the dialog's submit button. */
  readonly text: string
  readonly submitText?: string
  /** The button's accessible name, if its text is not enough. */
  readonly label?: string
  /** Undefined while the form is incomplete. */
  readonly action: Action | undefined
  /** Announced when the action has been accepted: `Scaling web to 3 replicas`. */
  readonly doneText: string
  /** Resets the form's fields. */
  readonly onOpen?: () => void
  /** Called when the action has been accepted. */
  readonly onDone?: () => void
}

/** Renders nothing for the read-only role. */
export function ActionButton(props: ActionButtonProps): JSX.Element | null {
  const [isOpen, setIsOpen] = useState(false)
  if (!useCanChange()) return null
  const open = (): void => {
    props.onOpen?.()
    setIsOpen(true)
  }
  return (
    <>
      <button type="button" aria-haspopup="dialog" aria-label={props.label} onClick={open}>
        {props.text}
      </button>
      {isOpen && <ActionDialog {...props} onClose={() => setIsOpen(false)} />}
    </>
  )
}

function ActionDialog(props: ActionButtonProps & Pick<DialogProps, 'onClose'>): JSX.Element {
  const { action, doneText, text, submitText = text } = props
  const { api, notify } = useDashboard()
  const obstacle = useObstacle()
  const reportLate = useLateFailure()
  const submit = async (): Promise<void> => {
    if (action === undefined) return
    try {
      notify(doneText, (await api.perform(action)).Notes)
      props.onDone?.()
    } catch (error) {
      reportLate(`Failed: ${commandFor(action)}`, error)
      throw error
    }
  }
  return (
    <Dialog
      {...props}
      submitText={submitText}
      command={action && commandFor(action)}
      obstacle={props.obstacle ?? obstacle}
      onSubmit={submit}
    />
  )
}

/** Explains why this node cannot change the swarm at the moment, if that is so. */
export function useObstacle(): string | undefined {
  const swarm = useSwarm()
  const isConnected = useIsConnected()
  const hasLeader = useSelection(useDashboard().swarm.currency, (value) => value?.hasLeader)
  if (!isConnected) return 'Changes are not possible until the connection is restored.'
  if (!swarm.source.IsManager) return `Only a manager can make changes. ${managerAdvice(swarm)}`
  return hasLeader === true ? undefined : 'Changes are not possible while there is no leader.'
}
