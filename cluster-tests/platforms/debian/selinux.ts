/** Turns on SELinux in a Debian guest. */
import type { DebianGuest } from './debian-guest.ts'

export const SELINUX_OPTIONS = { packages: ['selinux-policy-default'], parameters: ['lsm=selinux'] }

/** Labels the disk of a guest that was started with {@link SELINUX_OPTIONS}, and reboots it. */
export async function enforceSelinux(guest: DebianGuest): Promise<void> {
  // The policy does not know hostfs, to which the guest writes the results of scripts.
  await guest.run(`echo '(allow unlabeled_t self (filesystem (associate)))' >hostfs.cil
    # The kernel's modules are there too.
    echo '(allow kmod_t unlabeled_t (dir (all))) (allow kmod_t unlabeled_t (file (all)))
      (allow kmod_t unlabeled_t (system (module_load)))' >>hostfs.cil
    # The package must replace an older module.
    echo '(type skein_t) (roletype system_r skein_t)' >skein.cil
    semodule --install hostfs.cil --install skein.cil
    restorecon -RFx /
    sed -i s/^SELINUX=.*/SELINUX=enforcing/ /etc/selinux/config`)
  await guest.reboot()
}
