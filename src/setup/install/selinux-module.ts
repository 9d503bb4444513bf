/**
 * The SELinux policy module that Skein needs under the reference policy, which Debian uses. That
 * policy moves crun and runc into a domain that can only use the directories of Docker and Podman,
 * and does not let containers write to the pipes of an ordinary service. The module gives the
 * daemon a domain that is as unconfined as such a service, and that may start containers.
 * Fedora's container-selinux already allows all this for every unconfined service.
 */
import { REFERENCE_POLICY_LABEL, DAEMON_LABEL } from '../../runtime/oci/security/selinux-policy.ts'

/** The attributes that make a domain unconfined, and let it start processes under other labels. */
const ATTRIBUTES = `domain unconfined_domain_type files_unconfined_type filesystem_unconfined_type
  devices_unconfined_type storage_unconfined_type corenet_unconfined_type kern_unconfined
  selinux_unconfined_type process_uncond_exempt can_load_kernmodule can_change_object_identity
  can_change_process_identity can_change_process_role`.split(/\s+/)

/**
 * The reference policy gives a new file its creator's categories, which hides it from the other
 * containers that share its volume. These rules leave the categories out. `defaultrange` would keep
 * those of a private directory, but it applies to every domain and file on the host.
 */
const SHARED_FILES = ['file', 'dir', 'lnk_file', 'sock_file', 'fifo_file'].map(
  (kind) => `(rangetransition container_t container_file_t ${kind} ((s0) (s0)))`,
)

const MODULE = `(type skein_t)
(roletype system_r skein_t)
${ATTRIBUTES.map((name) => `(typeattributeset ${name} (skein_t))`).join('\n')}
(allow init_t skein_t (process (transition)))
(allow skein_t file_type (file (entrypoint)))
(allow skein_t file_type (service (all)))
(allow skein_t init_t (system (all)))
(allow skein_t init_t (service (all)))
(allow skein_t self (capability (all)))
(allow skein_t self (capability2 (not (mac_admin mac_override))))
(allow skein_t self (cap_userns (all)))
(allow skein_t self (cap2_userns (all)))
(optional skein_user_namespaces (allow skein_t self (user_namespace (create))))
(allow skein_t self (process (execmem transition)))
(optional skein_anonymous_inodes (allow skein_t self (anon_inode (all))))
(allow skein_t self (bpf (all)))
(allow skein_t self (perf_event (all)))
(allow skein_t self (fifo_file (all)))
(allow skein_t self (file (all)))
(allow skein_t self (dir (all)))
(allow skein_t container_domain (process (transition)))
(allow skein_t container_domain (process2 (nnp_transition nosuid_transition)))
(typetransition skein_t container_file_t process spc_t)
${SHARED_FILES.join('\n')}
(allow container_domain skein_t (fd (use)))
(allow container_domain skein_t (process (sigchld)))
(allow container_domain skein_t (fifo_file (getattr setattr open read write append ioctl lock)))
(allow container_domain skein_t (unix_stream_socket (getattr getopt read write ioctl shutdown)))`

/** A shell condition that holds if the loaded policy knows the label. */
function knows(label: string): string {
  return `{ printf %s ${label} >/sys/fs/selinux/context; } 2>/dev/null`
}

/**
 * A shell script that installs or updates the module if the host needs it. A failure is only
 * printed, because a permissive host works without the module.
 */
export const INSTALL_MODULE = `if ${knows(REFERENCE_POLICY_LABEL)}; then
  directory=$(mktemp -d)
  trap 'rm -r "$directory"' EXIT
  cat >"$directory/skein.cil" <<END
${MODULE}
END
  if semodule --install "$directory/skein.cil" 2>&1; then echo 'Installed the SELinux module skein'
  else echo 'Cannot install the SELinux module skein; containers will not start in enforcing mode'
  fi
fi`

/** A shell script that removes the module. Run it after the last container has stopped. */
export const REMOVE_MODULE = `if ${knows(DAEMON_LABEL)}; then
  semodule --remove skein
  echo 'Removed the SELinux module skein'
fi`
