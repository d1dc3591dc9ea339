/* Linked into the static binaries: host names are resolved with /etc/hosts and DNS only. Both are built into glibc since 2.34.
 * For any other source in /etc/nsswitch.conf (myhostname, resolve, mdns), a static program would load the host's NSS module and
 * with it a second glibc, which can crash if the versions differ. */
#include <nss.h>

__attribute__((constructor)) static void use_built_in_resolvers(void) {
    __nss_configure_lookup("hosts", "files dns");
}
