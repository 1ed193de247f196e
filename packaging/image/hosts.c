/* Makes the self-contained binary resolve names with /etc/hosts and DNS only, as musl does.
 *
 * A static glibc would still load each module that nsswitch.conf names, such as systemd's
 * myhostname. That module brings the system's own glibc into the process, which can crash it.
 *
 * This is C because the workspace forbids unsafe Rust. */
#include <features.h>
#include <nss.h>

#if !__GLIBC_PREREQ(2, 34)
#error "the self-contained build needs glibc 2.34 or newer, which has both resolvers built in"
#endif

[[gnu::constructor]] static void use_built_in_resolvers(void) {
    __nss_configure_lookup("hosts", "files dns");
}
