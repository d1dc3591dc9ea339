# Packages the build root that deploy/release/build has filled.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.gzdio
%global _buildhost localhost
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: reeve
Version: %{package_version}
Release: 1
Summary: Key-value server with the etcd v3 API
# reeve-bench links inferno, which is under the CDDL.
License: Apache-2.0 AND CDDL-1.0
AutoReqProv: no
Requires(pre): /usr/sbin/useradd, /usr/sbin/groupadd
Provides: etcd, user(reeve), group(reeve)
# RPM has no diversions, so this package replaces the etcd package.
Obsoletes: etcd < 4

%description
Reeve is a strongly consistent, durable key-value server that works with etcd's
clients, flags and data. This package also provides the commands etcd, etcdctl
and etcdutl, and replaces the etcd package.

%pre
getent group reeve >/dev/null || groupadd --system reeve
getent passwd reeve >/dev/null || useradd --system --gid reeve --home-dir /var/lib/reeve --shell /sbin/nologin reeve

# Starts and restarts nothing: a new member needs its settings first, and a cluster is upgraded one member at a time.
%post
[ -d /var/lib/reeve ] || install -d -m 700 -o reeve -g reeve /var/lib/reeve
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now reeve.service reeve-backup.service etcd.service || true
fi

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%files
%dir /etc/reeve
%config(noreplace) /etc/reeve/*
# Listing etcd's configuration files prevents RPM from removing them with the etcd package.
%ghost %config(noreplace) /etc/etcd/etcd.conf
%ghost %config(noreplace) /etc/etcd/etcd.conf.yaml
/usr/bin/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/reeve
%doc /usr/share/man/man1/*
