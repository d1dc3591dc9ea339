/// `authpb.UserAddOptions`
pub static AUTHPB_USERADDOPTIONS: Message = Message { name: "authpb.UserAddOptions", fields: &[
    Field { number: 1, name: "no_password", json_name: "noPassword", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `authpb.User`
pub static AUTHPB_USER: Message = Message { name: "authpb.User", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "roles", json_name: "roles", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 4, name: "options", json_name: "options", kind: Kind::Message(&AUTHPB_USERADDOPTIONS), is_list: false, oneof: None },
] };
/// `authpb.Permission.Type`
pub static AUTHPB_PERMISSION_TYPE: Enum = Enum { values: &[
    ("READ", 0),
    ("WRITE", 1),
    ("READWRITE", 2),
] };
/// `authpb.Permission`
pub static AUTHPB_PERMISSION: Message = Message { name: "authpb.Permission", fields: &[
    Field { number: 1, name: "permType", json_name: "permType", kind: Kind::Enum(&AUTHPB_PERMISSION_TYPE), is_list: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `authpb.Role`
pub static AUTHPB_ROLE: Message = Message { name: "authpb.Role", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "keyPermission", json_name: "keyPermission", kind: Kind::Message(&AUTHPB_PERMISSION), is_list: true, oneof: None },
] };
/// `clientspb.SampleRequest`
pub static CLIENTSPB_SAMPLEREQUEST: Message = Message { name: "clientspb.SampleRequest", fields: &[
    Field { number: 1, name: "milliseconds", json_name: "milliseconds", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 2, name: "limit", json_name: "limit", kind: Kind::Uint32, is_list: false, oneof: None },
] };
/// `clientspb.SampleResponse`
pub static CLIENTSPB_SAMPLERESPONSE: Message = Message { name: "clientspb.SampleResponse", fields: &[
    Field { number: 1, name: "microseconds", json_name: "microseconds", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "clients", json_name: "clients", kind: Kind::Message(&CLIENTSPB_CLIENT), is_list: true, oneof: None },
    Field { number: 3, name: "others", json_name: "others", kind: Kind::Message(&CLIENTSPB_USAGE), is_list: false, oneof: None },
] };
/// `clientspb.Client`
pub static CLIENTSPB_CLIENT: Message = Message { name: "clientspb.Client", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "address", json_name: "address", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "usage", json_name: "usage", kind: Kind::Message(&CLIENTSPB_USAGE), is_list: false, oneof: None },
] };
/// `clientspb.Usage`
pub static CLIENTSPB_USAGE: Message = Message { name: "clientspb.Usage", fields: &[
    Field { number: 1, name: "requests", json_name: "requests", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "writes", json_name: "writes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "received_bytes", json_name: "receivedBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 4, name: "sent_bytes", json_name: "sentBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 5, name: "queue_microseconds", json_name: "queueMicroseconds", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `clientspb.Selector`
pub static CLIENTSPB_SELECTOR: Message = Message { name: "clientspb.Selector", fields: &[
    Field { number: 1, name: "address", json_name: "address", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "user", json_name: "user", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "common_name", json_name: "commonName", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `clientspb.ListRequest.Order`
pub static CLIENTSPB_LISTREQUEST_ORDER: Enum = Enum { values: &[
    ("LOAD", 0),
    ("WATCHERS", 1),
    ("LAG", 2),
] };
/// `clientspb.ListRequest`
pub static CLIENTSPB_LISTREQUEST: Message = Message { name: "clientspb.ListRequest", fields: &[
    Field { number: 1, name: "milliseconds", json_name: "milliseconds", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 2, name: "limit", json_name: "limit", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 3, name: "order", json_name: "order", kind: Kind::Enum(&CLIENTSPB_LISTREQUEST_ORDER), is_list: false, oneof: None },
    Field { number: 4, name: "client", json_name: "client", kind: Kind::Message(&CLIENTSPB_SELECTOR), is_list: false, oneof: None },
    Field { number: 5, name: "watched_key", json_name: "watchedKey", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 6, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 7, name: "details", json_name: "details", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `clientspb.ListResponse`
pub static CLIENTSPB_LISTRESPONSE: Message = Message { name: "clientspb.ListResponse", fields: &[
    Field { number: 1, name: "microseconds", json_name: "microseconds", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "connections", json_name: "connections", kind: Kind::Message(&CLIENTSPB_CONNECTION), is_list: true, oneof: None },
    Field { number: 3, name: "unlisted", json_name: "unlisted", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 4, name: "others", json_name: "others", kind: Kind::Message(&CLIENTSPB_USAGE), is_list: false, oneof: None },
] };
/// `clientspb.Connection`
pub static CLIENTSPB_CONNECTION: Message = Message { name: "clientspb.Connection", fields: &[
    Field { number: 1, name: "address", json_name: "address", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "users", json_name: "users", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 3, name: "common_name", json_name: "commonName", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 4, name: "user_agent", json_name: "userAgent", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 5, name: "age_milliseconds", json_name: "ageMilliseconds", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 6, name: "closed", json_name: "closed", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 7, name: "usage", json_name: "usage", kind: Kind::Message(&CLIENTSPB_USAGE), is_list: false, oneof: None },
    Field { number: 8, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 9, name: "unsent_bytes", json_name: "unsentBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 10, name: "call_count", json_name: "callCount", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 11, name: "watcher_count", json_name: "watcherCount", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 12, name: "lease_count", json_name: "leaseCount", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 13, name: "lag", json_name: "lag", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 14, name: "calls", json_name: "calls", kind: Kind::Message(&CLIENTSPB_CALL), is_list: true, oneof: None },
    Field { number: 15, name: "watchers", json_name: "watchers", kind: Kind::Message(&CLIENTSPB_WATCHER), is_list: true, oneof: None },
    Field { number: 16, name: "leases", json_name: "leases", kind: Kind::Message(&CLIENTSPB_RENEWAL), is_list: true, oneof: None },
    Field { number: 17, name: "backup", json_name: "backup", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `clientspb.Call`
pub static CLIENTSPB_CALL: Message = Message { name: "clientspb.Call", fields: &[
    Field { number: 1, name: "method", json_name: "method", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "age_milliseconds", json_name: "ageMilliseconds", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 4, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 5, name: "unsent_bytes", json_name: "unsentBytes", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `clientspb.Watcher`
pub static CLIENTSPB_WATCHER: Message = Message { name: "clientspb.Watcher", fields: &[
    Field { number: 1, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 4, name: "lag", json_name: "lag", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `clientspb.Renewal`
pub static CLIENTSPB_RENEWAL: Message = Message { name: "clientspb.Renewal", fields: &[
    Field { number: 1, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "ttl", json_name: "ttl", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "age_milliseconds", json_name: "ageMilliseconds", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `clientspb.CloseRequest`
pub static CLIENTSPB_CLOSEREQUEST: Message = Message { name: "clientspb.CloseRequest", fields: &[
    Field { number: 1, name: "client", json_name: "client", kind: Kind::Message(&CLIENTSPB_SELECTOR), is_list: false, oneof: None },
    Field { number: 2, name: "dry_run", json_name: "dryRun", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `clientspb.CloseResponse`
pub static CLIENTSPB_CLOSERESPONSE: Message = Message { name: "clientspb.CloseResponse", fields: &[
    Field { number: 1, name: "connections", json_name: "connections", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "users", json_name: "users", kind: Kind::Text, is_list: true, oneof: None },
] };
/// `clientspb.Rate`
pub static CLIENTSPB_RATE: Message = Message { name: "clientspb.Rate", fields: &[
    Field { number: 1, name: "per_second", json_name: "perSecond", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `clientspb.Limit`
pub static CLIENTSPB_LIMIT: Message = Message { name: "clientspb.Limit", fields: &[
    Field { number: 1, name: "client", json_name: "client", kind: Kind::Message(&CLIENTSPB_SELECTOR), is_list: false, oneof: None },
    Field { number: 2, name: "requests", json_name: "requests", kind: Kind::Message(&CLIENTSPB_RATE), is_list: false, oneof: None },
    Field { number: 3, name: "bytes", json_name: "bytes", kind: Kind::Message(&CLIENTSPB_RATE), is_list: false, oneof: None },
    Field { number: 4, name: "seconds", json_name: "seconds", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 5, name: "id", json_name: "id", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 6, name: "waiting", json_name: "waiting", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 7, name: "refused", json_name: "refused", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `clientspb.SetLimitRequest`
pub static CLIENTSPB_SETLIMITREQUEST: Message = Message { name: "clientspb.SetLimitRequest", fields: &[
    Field { number: 1, name: "limit", json_name: "limit", kind: Kind::Message(&CLIENTSPB_LIMIT), is_list: false, oneof: None },
] };
/// `clientspb.SetLimitResponse`
pub static CLIENTSPB_SETLIMITRESPONSE: Message = Message { name: "clientspb.SetLimitResponse", fields: &[
] };
/// `clientspb.LiftLimitRequest`
pub static CLIENTSPB_LIFTLIMITREQUEST: Message = Message { name: "clientspb.LiftLimitRequest", fields: &[
    Field { number: 1, name: "client", json_name: "client", kind: Kind::Message(&CLIENTSPB_SELECTOR), is_list: false, oneof: None },
] };
/// `clientspb.LiftLimitResponse`
pub static CLIENTSPB_LIFTLIMITRESPONSE: Message = Message { name: "clientspb.LiftLimitResponse", fields: &[
    Field { number: 1, name: "lifted", json_name: "lifted", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `clientspb.LimitsRequest`
pub static CLIENTSPB_LIMITSREQUEST: Message = Message { name: "clientspb.LimitsRequest", fields: &[
] };
/// `clientspb.LimitsResponse`
pub static CLIENTSPB_LIMITSRESPONSE: Message = Message { name: "clientspb.LimitsResponse", fields: &[
    Field { number: 1, name: "member_id", json_name: "memberId", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "limits", json_name: "limits", kind: Kind::Message(&CLIENTSPB_LIMIT), is_list: true, oneof: None },
] };
/// `clientspb.SetLogRequest`
pub static CLIENTSPB_SETLOGREQUEST: Message = Message { name: "clientspb.SetLogRequest", fields: &[
    Field { number: 1, name: "level", json_name: "level", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "client", json_name: "client", kind: Kind::Message(&CLIENTSPB_SELECTOR), is_list: false, oneof: None },
    Field { number: 3, name: "seconds", json_name: "seconds", kind: Kind::Uint32, is_list: false, oneof: None },
] };
/// `clientspb.SetLogResponse`
pub static CLIENTSPB_SETLOGRESPONSE: Message = Message { name: "clientspb.SetLogResponse", fields: &[
] };
/// `mvccpb.KeyValue`
pub static MVCCPB_KEYVALUE: Message = Message { name: "mvccpb.KeyValue", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "create_revision", json_name: "createRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 5, name: "value", json_name: "value", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 6, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `mvccpb.Event.EventType`
pub static MVCCPB_EVENT_EVENTTYPE: Enum = Enum { values: &[
    ("PUT", 0),
    ("DELETE", 1),
] };
/// `mvccpb.Event`
pub static MVCCPB_EVENT: Message = Message { name: "mvccpb.Event", fields: &[
    Field { number: 1, name: "type", json_name: "type", kind: Kind::Enum(&MVCCPB_EVENT_EVENTTYPE), is_list: false, oneof: None },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_list: false, oneof: None },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_list: false, oneof: None },
] };
/// `membershippb.RaftAttributes`
pub static MEMBERSHIPPB_RAFTATTRIBUTES: Message = Message { name: "membershippb.RaftAttributes", fields: &[
    Field { number: 1, name: "peer_urls", json_name: "peerUrls", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 2, name: "is_learner", json_name: "isLearner", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `membershippb.Attributes`
pub static MEMBERSHIPPB_ATTRIBUTES: Message = Message { name: "membershippb.Attributes", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "client_urls", json_name: "clientUrls", kind: Kind::Text, is_list: true, oneof: None },
] };
/// `membershippb.Member`
pub static MEMBERSHIPPB_MEMBER: Message = Message { name: "membershippb.Member", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "raft_attributes", json_name: "raftAttributes", kind: Kind::Message(&MEMBERSHIPPB_RAFTATTRIBUTES), is_list: false, oneof: None },
    Field { number: 3, name: "member_attributes", json_name: "memberAttributes", kind: Kind::Message(&MEMBERSHIPPB_ATTRIBUTES), is_list: false, oneof: None },
] };
/// `membershippb.ClusterVersionSetRequest`
pub static MEMBERSHIPPB_CLUSTERVERSIONSETREQUEST: Message = Message { name: "membershippb.ClusterVersionSetRequest", fields: &[
    Field { number: 1, name: "ver", json_name: "ver", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `membershippb.ClusterMemberAttrSetRequest`
pub static MEMBERSHIPPB_CLUSTERMEMBERATTRSETREQUEST: Message = Message { name: "membershippb.ClusterMemberAttrSetRequest", fields: &[
    Field { number: 1, name: "member_ID", json_name: "memberID", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "member_attributes", json_name: "memberAttributes", kind: Kind::Message(&MEMBERSHIPPB_ATTRIBUTES), is_list: false, oneof: None },
] };
/// `membershippb.DowngradeInfoSetRequest`
pub static MEMBERSHIPPB_DOWNGRADEINFOSETREQUEST: Message = Message { name: "membershippb.DowngradeInfoSetRequest", fields: &[
    Field { number: 1, name: "enabled", json_name: "enabled", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 2, name: "ver", json_name: "ver", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.ResponseHeader`
pub static ETCDSERVERPB_RESPONSEHEADER: Message = Message { name: "etcdserverpb.ResponseHeader", fields: &[
    Field { number: 1, name: "cluster_id", json_name: "clusterId", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "member_id", json_name: "memberId", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "raft_term", json_name: "raftTerm", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `etcdserverpb.RangeRequest.SortOrder`
pub static ETCDSERVERPB_RANGEREQUEST_SORTORDER: Enum = Enum { values: &[
    ("NONE", 0),
    ("ASCEND", 1),
    ("DESCEND", 2),
] };
/// `etcdserverpb.RangeRequest.SortTarget`
pub static ETCDSERVERPB_RANGEREQUEST_SORTTARGET: Enum = Enum { values: &[
    ("KEY", 0),
    ("VERSION", 1),
    ("CREATE", 2),
    ("MOD", 3),
    ("VALUE", 4),
] };
/// `etcdserverpb.RangeRequest`
pub static ETCDSERVERPB_RANGEREQUEST: Message = Message { name: "etcdserverpb.RangeRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "limit", json_name: "limit", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 5, name: "sort_order", json_name: "sortOrder", kind: Kind::Enum(&ETCDSERVERPB_RANGEREQUEST_SORTORDER), is_list: false, oneof: None },
    Field { number: 6, name: "sort_target", json_name: "sortTarget", kind: Kind::Enum(&ETCDSERVERPB_RANGEREQUEST_SORTTARGET), is_list: false, oneof: None },
    Field { number: 7, name: "serializable", json_name: "serializable", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 8, name: "keys_only", json_name: "keysOnly", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 9, name: "count_only", json_name: "countOnly", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 10, name: "min_mod_revision", json_name: "minModRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 11, name: "max_mod_revision", json_name: "maxModRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 12, name: "min_create_revision", json_name: "minCreateRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 13, name: "max_create_revision", json_name: "maxCreateRevision", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.RangeResponse`
pub static ETCDSERVERPB_RANGERESPONSE: Message = Message { name: "etcdserverpb.RangeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "kvs", json_name: "kvs", kind: Kind::Message(&MVCCPB_KEYVALUE), is_list: true, oneof: None },
    Field { number: 3, name: "more", json_name: "more", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 4, name: "count", json_name: "count", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.RangeStreamResponse`
pub static ETCDSERVERPB_RANGESTREAMRESPONSE: Message = Message { name: "etcdserverpb.RangeStreamResponse", fields: &[
    Field { number: 1, name: "range_response", json_name: "rangeResponse", kind: Kind::Message(&ETCDSERVERPB_RANGERESPONSE), is_list: false, oneof: None },
] };
/// `etcdserverpb.PutRequest`
pub static ETCDSERVERPB_PUTREQUEST: Message = Message { name: "etcdserverpb.PutRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 5, name: "ignore_value", json_name: "ignoreValue", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 6, name: "ignore_lease", json_name: "ignoreLease", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.PutResponse`
pub static ETCDSERVERPB_PUTRESPONSE: Message = Message { name: "etcdserverpb.PutResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "prev_kv", json_name: "prevKv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_list: false, oneof: None },
] };
/// `etcdserverpb.DeleteRangeRequest`
pub static ETCDSERVERPB_DELETERANGEREQUEST: Message = Message { name: "etcdserverpb.DeleteRangeRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.DeleteRangeResponse`
pub static ETCDSERVERPB_DELETERANGERESPONSE: Message = Message { name: "etcdserverpb.DeleteRangeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "deleted", json_name: "deleted", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "prev_kvs", json_name: "prevKvs", kind: Kind::Message(&MVCCPB_KEYVALUE), is_list: true, oneof: None },
] };
/// `etcdserverpb.RequestOp`
pub static ETCDSERVERPB_REQUESTOP: Message = Message { name: "etcdserverpb.RequestOp", fields: &[
    Field { number: 1, name: "request_range", json_name: "requestRange", kind: Kind::Message(&ETCDSERVERPB_RANGEREQUEST), is_list: false, oneof: Some("etcdserverpb.RequestOp.request") },
    Field { number: 2, name: "request_put", json_name: "requestPut", kind: Kind::Message(&ETCDSERVERPB_PUTREQUEST), is_list: false, oneof: Some("etcdserverpb.RequestOp.request") },
    Field { number: 3, name: "request_delete_range", json_name: "requestDeleteRange", kind: Kind::Message(&ETCDSERVERPB_DELETERANGEREQUEST), is_list: false, oneof: Some("etcdserverpb.RequestOp.request") },
    Field { number: 4, name: "request_txn", json_name: "requestTxn", kind: Kind::Message(&ETCDSERVERPB_TXNREQUEST), is_list: false, oneof: Some("etcdserverpb.RequestOp.request") },
] };
/// `etcdserverpb.ResponseOp`
pub static ETCDSERVERPB_RESPONSEOP: Message = Message { name: "etcdserverpb.ResponseOp", fields: &[
    Field { number: 1, name: "response_range", json_name: "responseRange", kind: Kind::Message(&ETCDSERVERPB_RANGERESPONSE), is_list: false, oneof: Some("etcdserverpb.ResponseOp.response") },
    Field { number: 2, name: "response_put", json_name: "responsePut", kind: Kind::Message(&ETCDSERVERPB_PUTRESPONSE), is_list: false, oneof: Some("etcdserverpb.ResponseOp.response") },
    Field { number: 3, name: "response_delete_range", json_name: "responseDeleteRange", kind: Kind::Message(&ETCDSERVERPB_DELETERANGERESPONSE), is_list: false, oneof: Some("etcdserverpb.ResponseOp.response") },
    Field { number: 4, name: "response_txn", json_name: "responseTxn", kind: Kind::Message(&ETCDSERVERPB_TXNRESPONSE), is_list: false, oneof: Some("etcdserverpb.ResponseOp.response") },
] };
/// `etcdserverpb.Compare.CompareResult`
pub static ETCDSERVERPB_COMPARE_COMPARERESULT: Enum = Enum { values: &[
    ("EQUAL", 0),
    ("GREATER", 1),
    ("LESS", 2),
    ("NOT_EQUAL", 3),
] };
/// `etcdserverpb.Compare.CompareTarget`
pub static ETCDSERVERPB_COMPARE_COMPARETARGET: Enum = Enum { values: &[
    ("VERSION", 0),
    ("CREATE", 1),
    ("MOD", 2),
    ("VALUE", 3),
    ("LEASE", 4),
] };
/// `etcdserverpb.Compare`
pub static ETCDSERVERPB_COMPARE: Message = Message { name: "etcdserverpb.Compare", fields: &[
    Field { number: 1, name: "result", json_name: "result", kind: Kind::Enum(&ETCDSERVERPB_COMPARE_COMPARERESULT), is_list: false, oneof: None },
    Field { number: 2, name: "target", json_name: "target", kind: Kind::Enum(&ETCDSERVERPB_COMPARE_COMPARETARGET), is_list: false, oneof: None },
    Field { number: 3, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Int64, is_list: false, oneof: Some("etcdserverpb.Compare.target_union") },
    Field { number: 5, name: "create_revision", json_name: "createRevision", kind: Kind::Int64, is_list: false, oneof: Some("etcdserverpb.Compare.target_union") },
    Field { number: 6, name: "mod_revision", json_name: "modRevision", kind: Kind::Int64, is_list: false, oneof: Some("etcdserverpb.Compare.target_union") },
    Field { number: 7, name: "value", json_name: "value", kind: Kind::Bytes, is_list: false, oneof: Some("etcdserverpb.Compare.target_union") },
    Field { number: 8, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: Some("etcdserverpb.Compare.target_union") },
    Field { number: 64, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `etcdserverpb.TxnRequest`
pub static ETCDSERVERPB_TXNREQUEST: Message = Message { name: "etcdserverpb.TxnRequest", fields: &[
    Field { number: 1, name: "compare", json_name: "compare", kind: Kind::Message(&ETCDSERVERPB_COMPARE), is_list: true, oneof: None },
    Field { number: 2, name: "success", json_name: "success", kind: Kind::Message(&ETCDSERVERPB_REQUESTOP), is_list: true, oneof: None },
    Field { number: 3, name: "failure", json_name: "failure", kind: Kind::Message(&ETCDSERVERPB_REQUESTOP), is_list: true, oneof: None },
] };
/// `etcdserverpb.TxnResponse`
pub static ETCDSERVERPB_TXNRESPONSE: Message = Message { name: "etcdserverpb.TxnResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "succeeded", json_name: "succeeded", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 3, name: "responses", json_name: "responses", kind: Kind::Message(&ETCDSERVERPB_RESPONSEOP), is_list: true, oneof: None },
] };
/// `etcdserverpb.CompactionRequest`
pub static ETCDSERVERPB_COMPACTIONREQUEST: Message = Message { name: "etcdserverpb.CompactionRequest", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "physical", json_name: "physical", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.CompactionResponse`
pub static ETCDSERVERPB_COMPACTIONRESPONSE: Message = Message { name: "etcdserverpb.CompactionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.WatchRequest`
pub static ETCDSERVERPB_WATCHREQUEST: Message = Message { name: "etcdserverpb.WatchRequest", fields: &[
    Field { number: 1, name: "create_request", json_name: "createRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHCREATEREQUEST), is_list: false, oneof: Some("etcdserverpb.WatchRequest.request_union") },
    Field { number: 2, name: "cancel_request", json_name: "cancelRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHCANCELREQUEST), is_list: false, oneof: Some("etcdserverpb.WatchRequest.request_union") },
    Field { number: 3, name: "progress_request", json_name: "progressRequest", kind: Kind::Message(&ETCDSERVERPB_WATCHPROGRESSREQUEST), is_list: false, oneof: Some("etcdserverpb.WatchRequest.request_union") },
] };
/// `etcdserverpb.WatchCreateRequest.FilterType`
pub static ETCDSERVERPB_WATCHCREATEREQUEST_FILTERTYPE: Enum = Enum { values: &[
    ("NOPUT", 0),
    ("NODELETE", 1),
] };
/// `etcdserverpb.WatchCreateRequest`
pub static ETCDSERVERPB_WATCHCREATEREQUEST: Message = Message { name: "etcdserverpb.WatchCreateRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "start_revision", json_name: "startRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "progress_notify", json_name: "progressNotify", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 5, name: "filters", json_name: "filters", kind: Kind::Enum(&ETCDSERVERPB_WATCHCREATEREQUEST_FILTERTYPE), is_list: true, oneof: None },
    Field { number: 6, name: "prev_kv", json_name: "prevKv", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 7, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 8, name: "fragment", json_name: "fragment", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.WatchCancelRequest`
pub static ETCDSERVERPB_WATCHCANCELREQUEST: Message = Message { name: "etcdserverpb.WatchCancelRequest", fields: &[
    Field { number: 1, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.WatchProgressRequest`
pub static ETCDSERVERPB_WATCHPROGRESSREQUEST: Message = Message { name: "etcdserverpb.WatchProgressRequest", fields: &[
] };
/// `etcdserverpb.WatchResponse`
pub static ETCDSERVERPB_WATCHRESPONSE: Message = Message { name: "etcdserverpb.WatchResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "watch_id", json_name: "watchId", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "created", json_name: "created", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 4, name: "canceled", json_name: "canceled", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 5, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 6, name: "cancel_reason", json_name: "cancelReason", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 7, name: "fragment", json_name: "fragment", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 11, name: "events", json_name: "events", kind: Kind::Message(&MVCCPB_EVENT), is_list: true, oneof: None },
] };
/// `etcdserverpb.LeaseGrantRequest`
pub static ETCDSERVERPB_LEASEGRANTREQUEST: Message = Message { name: "etcdserverpb.LeaseGrantRequest", fields: &[
    Field { number: 1, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseGrantResponse`
pub static ETCDSERVERPB_LEASEGRANTRESPONSE: Message = Message { name: "etcdserverpb.LeaseGrantResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "error", json_name: "error", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseRevokeRequest`
pub static ETCDSERVERPB_LEASEREVOKEREQUEST: Message = Message { name: "etcdserverpb.LeaseRevokeRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseRevokeResponse`
pub static ETCDSERVERPB_LEASEREVOKERESPONSE: Message = Message { name: "etcdserverpb.LeaseRevokeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseCheckpoint`
pub static ETCDSERVERPB_LEASECHECKPOINT: Message = Message { name: "etcdserverpb.LeaseCheckpoint", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "remaining_TTL", json_name: "remainingTTL", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseCheckpointRequest`
pub static ETCDSERVERPB_LEASECHECKPOINTREQUEST: Message = Message { name: "etcdserverpb.LeaseCheckpointRequest", fields: &[
    Field { number: 1, name: "checkpoints", json_name: "checkpoints", kind: Kind::Message(&ETCDSERVERPB_LEASECHECKPOINT), is_list: true, oneof: None },
] };
/// `etcdserverpb.LeaseCheckpointResponse`
pub static ETCDSERVERPB_LEASECHECKPOINTRESPONSE: Message = Message { name: "etcdserverpb.LeaseCheckpointResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseKeepAliveRequest`
pub static ETCDSERVERPB_LEASEKEEPALIVEREQUEST: Message = Message { name: "etcdserverpb.LeaseKeepAliveRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseKeepAliveResponse`
pub static ETCDSERVERPB_LEASEKEEPALIVERESPONSE: Message = Message { name: "etcdserverpb.LeaseKeepAliveResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseTimeToLiveRequest`
pub static ETCDSERVERPB_LEASETIMETOLIVEREQUEST: Message = Message { name: "etcdserverpb.LeaseTimeToLiveRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "keys", json_name: "keys", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseTimeToLiveResponse`
pub static ETCDSERVERPB_LEASETIMETOLIVERESPONSE: Message = Message { name: "etcdserverpb.LeaseTimeToLiveResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "grantedTTL", json_name: "grantedTTL", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 5, name: "keys", json_name: "keys", kind: Kind::Bytes, is_list: true, oneof: None },
] };
/// `etcdserverpb.LeaseLeasesRequest`
pub static ETCDSERVERPB_LEASELEASESREQUEST: Message = Message { name: "etcdserverpb.LeaseLeasesRequest", fields: &[
] };
/// `etcdserverpb.LeaseStatus`
pub static ETCDSERVERPB_LEASESTATUS: Message = Message { name: "etcdserverpb.LeaseStatus", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.LeaseLeasesResponse`
pub static ETCDSERVERPB_LEASELEASESRESPONSE: Message = Message { name: "etcdserverpb.LeaseLeasesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "leases", json_name: "leases", kind: Kind::Message(&ETCDSERVERPB_LEASESTATUS), is_list: true, oneof: None },
] };
/// `etcdserverpb.Member`
pub static ETCDSERVERPB_MEMBER: Message = Message { name: "etcdserverpb.Member", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "peerURLs", json_name: "peerURLs", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 4, name: "clientURLs", json_name: "clientURLs", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 5, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.MemberAddRequest`
pub static ETCDSERVERPB_MEMBERADDREQUEST: Message = Message { name: "etcdserverpb.MemberAddRequest", fields: &[
    Field { number: 1, name: "peerURLs", json_name: "peerURLs", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 2, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.MemberAddResponse`
pub static ETCDSERVERPB_MEMBERADDRESPONSE: Message = Message { name: "etcdserverpb.MemberAddResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "member", json_name: "member", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_list: false, oneof: None },
    Field { number: 3, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_list: true, oneof: None },
] };
/// `etcdserverpb.MemberRemoveRequest`
pub static ETCDSERVERPB_MEMBERREMOVEREQUEST: Message = Message { name: "etcdserverpb.MemberRemoveRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `etcdserverpb.MemberRemoveResponse`
pub static ETCDSERVERPB_MEMBERREMOVERESPONSE: Message = Message { name: "etcdserverpb.MemberRemoveResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_list: true, oneof: None },
] };
/// `etcdserverpb.MemberUpdateRequest`
pub static ETCDSERVERPB_MEMBERUPDATEREQUEST: Message = Message { name: "etcdserverpb.MemberUpdateRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "peerURLs", json_name: "peerURLs", kind: Kind::Text, is_list: true, oneof: None },
] };
/// `etcdserverpb.MemberUpdateResponse`
pub static ETCDSERVERPB_MEMBERUPDATERESPONSE: Message = Message { name: "etcdserverpb.MemberUpdateResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_list: true, oneof: None },
] };
/// `etcdserverpb.MemberListRequest`
pub static ETCDSERVERPB_MEMBERLISTREQUEST: Message = Message { name: "etcdserverpb.MemberListRequest", fields: &[
    Field { number: 1, name: "linearizable", json_name: "linearizable", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `etcdserverpb.MemberListResponse`
pub static ETCDSERVERPB_MEMBERLISTRESPONSE: Message = Message { name: "etcdserverpb.MemberListResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_list: true, oneof: None },
] };
/// `etcdserverpb.MemberPromoteRequest`
pub static ETCDSERVERPB_MEMBERPROMOTEREQUEST: Message = Message { name: "etcdserverpb.MemberPromoteRequest", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `etcdserverpb.MemberPromoteResponse`
pub static ETCDSERVERPB_MEMBERPROMOTERESPONSE: Message = Message { name: "etcdserverpb.MemberPromoteResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "members", json_name: "members", kind: Kind::Message(&ETCDSERVERPB_MEMBER), is_list: true, oneof: None },
] };
/// `etcdserverpb.AlarmRequest.AlarmAction`
pub static ETCDSERVERPB_ALARMREQUEST_ALARMACTION: Enum = Enum { values: &[
    ("GET", 0),
    ("ACTIVATE", 1),
    ("DEACTIVATE", 2),
] };
/// `etcdserverpb.AlarmRequest`
pub static ETCDSERVERPB_ALARMREQUEST: Message = Message { name: "etcdserverpb.AlarmRequest", fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&ETCDSERVERPB_ALARMREQUEST_ALARMACTION), is_list: false, oneof: None },
    Field { number: 2, name: "memberID", json_name: "memberID", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "alarm", json_name: "alarm", kind: Kind::Enum(&ETCDSERVERPB_ALARMTYPE), is_list: false, oneof: None },
] };
/// `etcdserverpb.AlarmMember`
pub static ETCDSERVERPB_ALARMMEMBER: Message = Message { name: "etcdserverpb.AlarmMember", fields: &[
    Field { number: 1, name: "memberID", json_name: "memberID", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "alarm", json_name: "alarm", kind: Kind::Enum(&ETCDSERVERPB_ALARMTYPE), is_list: false, oneof: None },
] };
/// `etcdserverpb.AlarmResponse`
pub static ETCDSERVERPB_ALARMRESPONSE: Message = Message { name: "etcdserverpb.AlarmResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "alarms", json_name: "alarms", kind: Kind::Message(&ETCDSERVERPB_ALARMMEMBER), is_list: true, oneof: None },
] };
/// `etcdserverpb.StatusRequest`
pub static ETCDSERVERPB_STATUSREQUEST: Message = Message { name: "etcdserverpb.StatusRequest", fields: &[
] };
/// `etcdserverpb.StatusResponse`
pub static ETCDSERVERPB_STATUSRESPONSE: Message = Message { name: "etcdserverpb.StatusResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "dbSize", json_name: "dbSize", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "leader", json_name: "leader", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 5, name: "raftIndex", json_name: "raftIndex", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 6, name: "raftTerm", json_name: "raftTerm", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 7, name: "raftAppliedIndex", json_name: "raftAppliedIndex", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 8, name: "errors", json_name: "errors", kind: Kind::Text, is_list: true, oneof: None },
    Field { number: 9, name: "dbSizeInUse", json_name: "dbSizeInUse", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 10, name: "isLearner", json_name: "isLearner", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 11, name: "storageVersion", json_name: "storageVersion", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 12, name: "dbSizeQuota", json_name: "dbSizeQuota", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 13, name: "downgradeInfo", json_name: "downgradeInfo", kind: Kind::Message(&ETCDSERVERPB_DOWNGRADEINFO), is_list: false, oneof: None },
] };
/// `etcdserverpb.DowngradeInfo`
pub static ETCDSERVERPB_DOWNGRADEINFO: Message = Message { name: "etcdserverpb.DowngradeInfo", fields: &[
    Field { number: 1, name: "enabled", json_name: "enabled", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 2, name: "targetVersion", json_name: "targetVersion", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.DefragmentRequest`
pub static ETCDSERVERPB_DEFRAGMENTREQUEST: Message = Message { name: "etcdserverpb.DefragmentRequest", fields: &[
] };
/// `etcdserverpb.DefragmentResponse`
pub static ETCDSERVERPB_DEFRAGMENTRESPONSE: Message = Message { name: "etcdserverpb.DefragmentResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.HashRequest`
pub static ETCDSERVERPB_HASHREQUEST: Message = Message { name: "etcdserverpb.HashRequest", fields: &[
] };
/// `etcdserverpb.HashResponse`
pub static ETCDSERVERPB_HASHRESPONSE: Message = Message { name: "etcdserverpb.HashResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Uint32, is_list: false, oneof: None },
] };
/// `etcdserverpb.HashKVRequest`
pub static ETCDSERVERPB_HASHKVREQUEST: Message = Message { name: "etcdserverpb.HashKVRequest", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.HashKVResponse`
pub static ETCDSERVERPB_HASHKVRESPONSE: Message = Message { name: "etcdserverpb.HashKVResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "hash", json_name: "hash", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 3, name: "compact_revision", json_name: "compactRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "hash_revision", json_name: "hashRevision", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `etcdserverpb.SnapshotRequest`
pub static ETCDSERVERPB_SNAPSHOTREQUEST: Message = Message { name: "etcdserverpb.SnapshotRequest", fields: &[
] };
/// `etcdserverpb.SnapshotResponse`
pub static ETCDSERVERPB_SNAPSHOTRESPONSE: Message = Message { name: "etcdserverpb.SnapshotResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "remaining_bytes", json_name: "remainingBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "blob", json_name: "blob", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 4, name: "version", json_name: "version", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.MoveLeaderRequest`
pub static ETCDSERVERPB_MOVELEADERREQUEST: Message = Message { name: "etcdserverpb.MoveLeaderRequest", fields: &[
    Field { number: 1, name: "targetID", json_name: "targetID", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `etcdserverpb.MoveLeaderResponse`
pub static ETCDSERVERPB_MOVELEADERRESPONSE: Message = Message { name: "etcdserverpb.MoveLeaderResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.DowngradeRequest.DowngradeAction`
pub static ETCDSERVERPB_DOWNGRADEREQUEST_DOWNGRADEACTION: Enum = Enum { values: &[
    ("VALIDATE", 0),
    ("ENABLE", 1),
    ("CANCEL", 2),
] };
/// `etcdserverpb.DowngradeRequest`
pub static ETCDSERVERPB_DOWNGRADEREQUEST: Message = Message { name: "etcdserverpb.DowngradeRequest", fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&ETCDSERVERPB_DOWNGRADEREQUEST_DOWNGRADEACTION), is_list: false, oneof: None },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.DowngradeResponse`
pub static ETCDSERVERPB_DOWNGRADERESPONSE: Message = Message { name: "etcdserverpb.DowngradeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "version", json_name: "version", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.DowngradeVersionTestRequest`
pub static ETCDSERVERPB_DOWNGRADEVERSIONTESTREQUEST: Message = Message { name: "etcdserverpb.DowngradeVersionTestRequest", fields: &[
    Field { number: 1, name: "ver", json_name: "ver", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AlarmType`
pub static ETCDSERVERPB_ALARMTYPE: Enum = Enum { values: &[
    ("NONE", 0),
    ("NOSPACE", 1),
    ("CORRUPT", 2),
] };
/// `etcdserverpb.AuthEnableRequest`
pub static ETCDSERVERPB_AUTHENABLEREQUEST: Message = Message { name: "etcdserverpb.AuthEnableRequest", fields: &[
] };
/// `etcdserverpb.AuthDisableRequest`
pub static ETCDSERVERPB_AUTHDISABLEREQUEST: Message = Message { name: "etcdserverpb.AuthDisableRequest", fields: &[
] };
/// `etcdserverpb.AuthStatusRequest`
pub static ETCDSERVERPB_AUTHSTATUSREQUEST: Message = Message { name: "etcdserverpb.AuthStatusRequest", fields: &[
] };
/// `etcdserverpb.AuthenticateRequest`
pub static ETCDSERVERPB_AUTHENTICATEREQUEST: Message = Message { name: "etcdserverpb.AuthenticateRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserAddRequest`
pub static ETCDSERVERPB_AUTHUSERADDREQUEST: Message = Message { name: "etcdserverpb.AuthUserAddRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "options", json_name: "options", kind: Kind::Message(&AUTHPB_USERADDOPTIONS), is_list: false, oneof: None },
    Field { number: 4, name: "hashedPassword", json_name: "hashedPassword", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserGetRequest`
pub static ETCDSERVERPB_AUTHUSERGETREQUEST: Message = Message { name: "etcdserverpb.AuthUserGetRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserListRequest`
pub static ETCDSERVERPB_AUTHUSERLISTREQUEST: Message = Message { name: "etcdserverpb.AuthUserListRequest", fields: &[
] };
/// `etcdserverpb.AuthUserDeleteRequest`
pub static ETCDSERVERPB_AUTHUSERDELETEREQUEST: Message = Message { name: "etcdserverpb.AuthUserDeleteRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserChangePasswordRequest`
pub static ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST: Message = Message { name: "etcdserverpb.AuthUserChangePasswordRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "password", json_name: "password", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "hashedPassword", json_name: "hashedPassword", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserGrantRoleRequest`
pub static ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST: Message = Message { name: "etcdserverpb.AuthUserGrantRoleRequest", fields: &[
    Field { number: 1, name: "user", json_name: "user", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserRevokeRoleRequest`
pub static ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST: Message = Message { name: "etcdserverpb.AuthUserRevokeRoleRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "role", json_name: "role", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleAddRequest`
pub static ETCDSERVERPB_AUTHROLEADDREQUEST: Message = Message { name: "etcdserverpb.AuthRoleAddRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleGetRequest`
pub static ETCDSERVERPB_AUTHROLEGETREQUEST: Message = Message { name: "etcdserverpb.AuthRoleGetRequest", fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleListRequest`
pub static ETCDSERVERPB_AUTHROLELISTREQUEST: Message = Message { name: "etcdserverpb.AuthRoleListRequest", fields: &[
] };
/// `etcdserverpb.AuthRoleDeleteRequest`
pub static ETCDSERVERPB_AUTHROLEDELETEREQUEST: Message = Message { name: "etcdserverpb.AuthRoleDeleteRequest", fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleGrantPermissionRequest`
pub static ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST: Message = Message { name: "etcdserverpb.AuthRoleGrantPermissionRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB_PERMISSION), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleRevokePermissionRequest`
pub static ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST: Message = Message { name: "etcdserverpb.AuthRoleRevokePermissionRequest", fields: &[
    Field { number: 1, name: "role", json_name: "role", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthStatusResponse`
pub static ETCDSERVERPB_AUTHSTATUSRESPONSE: Message = Message { name: "etcdserverpb.AuthStatusResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "enabled", json_name: "enabled", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 3, name: "authRevision", json_name: "authRevision", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthenticateResponse`
pub static ETCDSERVERPB_AUTHENTICATERESPONSE: Message = Message { name: "etcdserverpb.AuthenticateResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "token", json_name: "token", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserGetResponse`
pub static ETCDSERVERPB_AUTHUSERGETRESPONSE: Message = Message { name: "etcdserverpb.AuthUserGetResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::Text, is_list: true, oneof: None },
] };
/// `etcdserverpb.AuthUserListResponse`
pub static ETCDSERVERPB_AUTHUSERLISTRESPONSE: Message = Message { name: "etcdserverpb.AuthUserListResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "users", json_name: "users", kind: Kind::Text, is_list: true, oneof: None },
] };
/// `etcdserverpb.AuthRoleGetResponse`
pub static ETCDSERVERPB_AUTHROLEGETRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleGetResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "perm", json_name: "perm", kind: Kind::Message(&AUTHPB_PERMISSION), is_list: true, oneof: None },
] };
/// `etcdserverpb.AuthRoleListResponse`
pub static ETCDSERVERPB_AUTHROLELISTRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleListResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "roles", json_name: "roles", kind: Kind::Text, is_list: true, oneof: None },
] };
/// `etcdserverpb.AuthEnableResponse`
pub static ETCDSERVERPB_AUTHENABLERESPONSE: Message = Message { name: "etcdserverpb.AuthEnableResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthDisableResponse`
pub static ETCDSERVERPB_AUTHDISABLERESPONSE: Message = Message { name: "etcdserverpb.AuthDisableResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserAddResponse`
pub static ETCDSERVERPB_AUTHUSERADDRESPONSE: Message = Message { name: "etcdserverpb.AuthUserAddResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserDeleteResponse`
pub static ETCDSERVERPB_AUTHUSERDELETERESPONSE: Message = Message { name: "etcdserverpb.AuthUserDeleteResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserChangePasswordResponse`
pub static ETCDSERVERPB_AUTHUSERCHANGEPASSWORDRESPONSE: Message = Message { name: "etcdserverpb.AuthUserChangePasswordResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserGrantRoleResponse`
pub static ETCDSERVERPB_AUTHUSERGRANTROLERESPONSE: Message = Message { name: "etcdserverpb.AuthUserGrantRoleResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthUserRevokeRoleResponse`
pub static ETCDSERVERPB_AUTHUSERREVOKEROLERESPONSE: Message = Message { name: "etcdserverpb.AuthUserRevokeRoleResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleAddResponse`
pub static ETCDSERVERPB_AUTHROLEADDRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleAddResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleDeleteResponse`
pub static ETCDSERVERPB_AUTHROLEDELETERESPONSE: Message = Message { name: "etcdserverpb.AuthRoleDeleteResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleGrantPermissionResponse`
pub static ETCDSERVERPB_AUTHROLEGRANTPERMISSIONRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleGrantPermissionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `etcdserverpb.AuthRoleRevokePermissionResponse`
pub static ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONRESPONSE: Message = Message { name: "etcdserverpb.AuthRoleRevokePermissionResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `v3lockpb.LockRequest`
pub static V3LOCKPB_LOCKREQUEST: Message = Message { name: "v3lockpb.LockRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `v3lockpb.LockResponse`
pub static V3LOCKPB_LOCKRESPONSE: Message = Message { name: "v3lockpb.LockResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `v3lockpb.UnlockRequest`
pub static V3LOCKPB_UNLOCKREQUEST: Message = Message { name: "v3lockpb.UnlockRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `v3lockpb.UnlockResponse`
pub static V3LOCKPB_UNLOCKRESPONSE: Message = Message { name: "v3lockpb.UnlockResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `v3electionpb.CampaignRequest`
pub static V3ELECTIONPB_CAMPAIGNREQUEST: Message = Message { name: "v3electionpb.CampaignRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "value", json_name: "value", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `v3electionpb.CampaignResponse`
pub static V3ELECTIONPB_CAMPAIGNRESPONSE: Message = Message { name: "v3electionpb.CampaignResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), is_list: false, oneof: None },
] };
/// `v3electionpb.LeaderKey`
pub static V3ELECTIONPB_LEADERKEY: Message = Message { name: "v3electionpb.LeaderKey", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "rev", json_name: "rev", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "lease", json_name: "lease", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `v3electionpb.LeaderRequest`
pub static V3ELECTIONPB_LEADERREQUEST: Message = Message { name: "v3electionpb.LeaderRequest", fields: &[
    Field { number: 1, name: "name", json_name: "name", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `v3electionpb.LeaderResponse`
pub static V3ELECTIONPB_LEADERRESPONSE: Message = Message { name: "v3electionpb.LeaderResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "kv", json_name: "kv", kind: Kind::Message(&MVCCPB_KEYVALUE), is_list: false, oneof: None },
] };
/// `v3electionpb.ResignRequest`
pub static V3ELECTIONPB_RESIGNREQUEST: Message = Message { name: "v3electionpb.ResignRequest", fields: &[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), is_list: false, oneof: None },
] };
/// `v3electionpb.ResignResponse`
pub static V3ELECTIONPB_RESIGNRESPONSE: Message = Message { name: "v3electionpb.ResignResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `v3electionpb.ProclaimRequest`
pub static V3ELECTIONPB_PROCLAIMREQUEST: Message = Message { name: "v3electionpb.ProclaimRequest", fields: &[
    Field { number: 1, name: "leader", json_name: "leader", kind: Kind::Message(&V3ELECTIONPB_LEADERKEY), is_list: false, oneof: None },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `v3electionpb.ProclaimResponse`
pub static V3ELECTIONPB_PROCLAIMRESPONSE: Message = Message { name: "v3electionpb.ProclaimResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
] };
/// `journalpb.JournalRequest`
pub static JOURNALPB_JOURNALREQUEST: Message = Message { name: "journalpb.JournalRequest", fields: &[
    Field { number: 1, name: "start_index", json_name: "startIndex", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "limit", json_name: "limit", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 3, name: "archived_time_ms", json_name: "archivedTimeMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "gap_after_revision", json_name: "gapAfterRevision", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `journalpb.JournalResponse`
pub static JOURNALPB_JOURNALRESPONSE: Message = Message { name: "journalpb.JournalResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "entries", json_name: "entries", kind: Kind::Message(&JOURNALPB_ENTRY), is_list: true, oneof: None },
    Field { number: 3, name: "last_index", json_name: "lastIndex", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 4, name: "time_ms", json_name: "timeMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 5, name: "started_ms", json_name: "startedMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 6, name: "cluster_identity", json_name: "clusterIdentity", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `journalpb.Entry`
pub static JOURNALPB_ENTRY: Message = Message { name: "journalpb.Entry", fields: &[
    Field { number: 1, name: "index", json_name: "index", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "digest", json_name: "digest", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "time_ms", json_name: "timeMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 5, name: "replayed", json_name: "replayed", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 6, name: "user", json_name: "user", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 7, name: "key_changes_hash", json_name: "keyChangesHash", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 8, name: "lease_granted", json_name: "leaseGranted", kind: Kind::Message(&JOURNALPB_LEASEGRANTED), is_list: false, oneof: Some("journalpb.Entry.effect") },
    Field { number: 9, name: "lease_revoked", json_name: "leaseRevoked", kind: Kind::Message(&JOURNALPB_LEASEREVOKED), is_list: false, oneof: Some("journalpb.Entry.effect") },
    Field { number: 10, name: "compacted", json_name: "compacted", kind: Kind::Int64, is_list: false, oneof: Some("journalpb.Entry.effect") },
    Field { number: 11, name: "auth_changed", json_name: "authChanged", kind: Kind::Message(&JOURNALPB_AUTHCHANGED), is_list: false, oneof: Some("journalpb.Entry.effect") },
    Field { number: 13, name: "settings", json_name: "settings", kind: Kind::Bytes, is_list: false, oneof: Some("journalpb.Entry.effect") },
    Field { number: 12, name: "clock_change", json_name: "clockChange", kind: Kind::Message(&JOURNALPB_CLOCKCHANGE), is_list: false, oneof: None },
] };
/// `journalpb.ClockChange`
pub static JOURNALPB_CLOCKCHANGE: Message = Message { name: "journalpb.ClockChange", fields: &[
    Field { number: 1, name: "from_ms", json_name: "fromMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "to_ms", json_name: "toMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "is_measured", json_name: "isMeasured", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `journalpb.LeaseGranted`
pub static JOURNALPB_LEASEGRANTED: Message = Message { name: "journalpb.LeaseGranted", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "ttl", json_name: "ttl", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `journalpb.LeaseRevoked`
pub static JOURNALPB_LEASEREVOKED: Message = Message { name: "journalpb.LeaseRevoked", fields: &[
    Field { number: 1, name: "id", json_name: "id", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "expired", json_name: "expired", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `journalpb.AuthChanged.Action`
pub static JOURNALPB_AUTHCHANGED_ACTION: Enum = Enum { values: &[
    ("UNKNOWN", 0),
    ("AUTH_ENABLE", 1),
    ("AUTH_DISABLE", 2),
    ("USER_ADD", 3),
    ("USER_DELETE", 4),
    ("USER_CHANGE_PASSWORD", 5),
    ("USER_GRANT_ROLE", 6),
    ("USER_REVOKE_ROLE", 7),
    ("ROLE_ADD", 8),
    ("ROLE_DELETE", 9),
    ("ROLE_GRANT_PERMISSION", 10),
    ("ROLE_REVOKE_PERMISSION", 11),
] };
/// `journalpb.AuthChanged`
pub static JOURNALPB_AUTHCHANGED: Message = Message { name: "journalpb.AuthChanged", fields: &[
    Field { number: 1, name: "action", json_name: "action", kind: Kind::Enum(&JOURNALPB_AUTHCHANGED_ACTION), is_list: false, oneof: None },
    Field { number: 2, name: "user", json_name: "user", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "role", json_name: "role", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 4, name: "password_hash", json_name: "passwordHash", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 5, name: "no_password", json_name: "noPassword", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 6, name: "permission", json_name: "permission", kind: Kind::Message(&AUTHPB_PERMISSION), is_list: false, oneof: None },
] };
/// `journalpb.RevisionAtRequest`
pub static JOURNALPB_REVISIONATREQUEST: Message = Message { name: "journalpb.RevisionAtRequest", fields: &[
    Field { number: 1, name: "time_ms", json_name: "timeMs", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `journalpb.RevisionAtResponse`
pub static JOURNALPB_REVISIONATRESPONSE: Message = Message { name: "journalpb.RevisionAtResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "may_be_stale", json_name: "mayBeStale", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 4, name: "oldest_time_ms", json_name: "oldestTimeMs", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 5, name: "candidates", json_name: "candidates", kind: Kind::Int64, is_list: true, oneof: None },
    Field { number: 6, name: "now_ms", json_name: "nowMs", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `journalpb.RevisionTimesRequest`
pub static JOURNALPB_REVISIONTIMESREQUEST: Message = Message { name: "journalpb.RevisionTimesRequest", fields: &[
    Field { number: 1, name: "revisions", json_name: "revisions", kind: Kind::Int64, is_list: true, oneof: None },
] };
/// `journalpb.RevisionTimesResponse`
pub static JOURNALPB_REVISIONTIMESRESPONSE: Message = Message { name: "journalpb.RevisionTimesResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "times_ms", json_name: "timesMs", kind: Kind::Int64, is_list: true, oneof: None },
    Field { number: 3, name: "cluster_identity", json_name: "clusterIdentity", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 4, name: "users", json_name: "users", kind: Kind::Bytes, is_list: true, oneof: None },
] };
/// `journalpb.LineageRequest`
pub static JOURNALPB_LINEAGEREQUEST: Message = Message { name: "journalpb.LineageRequest", fields: &[
] };
/// `journalpb.LineageResponse`
pub static JOURNALPB_LINEAGERESPONSE: Message = Message { name: "journalpb.LineageResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "lineage", json_name: "lineage", kind: Kind::Message(&JOURNALPB_CLUSTERLINEAGE), is_list: false, oneof: None },
] };
/// `journalpb.ClusterLineage`
pub static JOURNALPB_CLUSTERLINEAGE: Message = Message { name: "journalpb.ClusterLineage", fields: &[
    Field { number: 1, name: "identity", json_name: "identity", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "predecessors", json_name: "predecessors", kind: Kind::Uint64, is_list: true, oneof: None },
    Field { number: 3, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 4, name: "is_drill", json_name: "isDrill", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `settingspb.ClusterSettings`
pub static SETTINGSPB_CLUSTERSETTINGS: Message = Message { name: "settingspb.ClusterSettings", fields: &[
    Field { number: 1, name: "quota", json_name: "quota", kind: Kind::Message(&SETTINGSPB_QUOTA), is_list: false, oneof: None },
    Field { number: 2, name: "retention", json_name: "retention", kind: Kind::Message(&SETTINGSPB_RETENTION), is_list: false, oneof: None },
    Field { number: 3, name: "compact_by_space", json_name: "compactBySpace", kind: Kind::Message(&SETTINGSPB_SWITCH), is_list: false, oneof: None },
    Field { number: 4, name: "prefix_quotas", json_name: "prefixQuotas", kind: Kind::Message(&SETTINGSPB_PREFIXQUOTA), is_list: true, oneof: None },
    Field { number: 5, name: "client_limits", json_name: "clientLimits", kind: Kind::Message(&CLIENTSPB_LIMIT), is_list: true, oneof: None },
] };
/// `settingspb.Quota`
pub static SETTINGSPB_QUOTA: Message = Message { name: "settingspb.Quota", fields: &[
    Field { number: 1, name: "bytes", json_name: "bytes", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `settingspb.Retention`
pub static SETTINGSPB_RETENTION: Message = Message { name: "settingspb.Retention", fields: &[
    Field { number: 1, name: "milliseconds", json_name: "milliseconds", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 2, name: "revisions", json_name: "revisions", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `settingspb.Switch`
pub static SETTINGSPB_SWITCH: Message = Message { name: "settingspb.Switch", fields: &[
    Field { number: 1, name: "is_on", json_name: "isOn", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `settingspb.PrefixQuota`
pub static SETTINGSPB_PREFIXQUOTA: Message = Message { name: "settingspb.PrefixQuota", fields: &[
    Field { number: 1, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "bytes", json_name: "bytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "keys", json_name: "keys", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `settingspb.GetRequest`
pub static SETTINGSPB_GETREQUEST: Message = Message { name: "settingspb.GetRequest", fields: &[
    Field { number: 1, name: "serializable", json_name: "serializable", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 2, name: "preview", json_name: "preview", kind: Kind::Message(&SETTINGSPB_CHANGEREQUEST), is_list: false, oneof: None },
] };
/// `settingspb.GetResponse`
pub static SETTINGSPB_GETRESPONSE: Message = Message { name: "settingspb.GetResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "cluster", json_name: "cluster", kind: Kind::Message(&SETTINGSPB_CLUSTERSETTINGS), is_list: false, oneof: None },
    Field { number: 3, name: "flags", json_name: "flags", kind: Kind::Message(&SETTINGSPB_CLUSTERSETTINGS), is_list: false, oneof: None },
    Field { number: 4, name: "effective", json_name: "effective", kind: Kind::Message(&SETTINGSPB_CLUSTERSETTINGS), is_list: false, oneof: None },
    Field { number: 5, name: "preview", json_name: "preview", kind: Kind::Message(&SETTINGSPB_CONSEQUENCES), is_list: false, oneof: None },
] };
/// `settingspb.Consequences`
pub static SETTINGSPB_CONSEQUENCES: Message = Message { name: "settingspb.Consequences", fields: &[
    Field { number: 1, name: "stops_writes", json_name: "stopsWrites", kind: Kind::Bool, is_list: false, oneof: None },
    Field { number: 2, name: "compacts_to", json_name: "compactsTo", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "discarded_bytes", json_name: "discardedBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 4, name: "used_bytes", json_name: "usedBytes", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `settingspb.ChangeRequest`
pub static SETTINGSPB_CHANGEREQUEST: Message = Message { name: "settingspb.ChangeRequest", fields: &[
    Field { number: 1, name: "reset", json_name: "reset", kind: Kind::Message(&SETTINGSPB_CLUSTERSETTINGS), is_list: false, oneof: None },
    Field { number: 2, name: "set", json_name: "set", kind: Kind::Message(&SETTINGSPB_CLUSTERSETTINGS), is_list: false, oneof: None },
] };
/// `settingspb.ChangeResponse`
pub static SETTINGSPB_CHANGERESPONSE: Message = Message { name: "settingspb.ChangeResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "cluster", json_name: "cluster", kind: Kind::Message(&SETTINGSPB_CLUSTERSETTINGS), is_list: false, oneof: None },
] };
/// `settingspb.UsageRequest`
pub static SETTINGSPB_USAGEREQUEST: Message = Message { name: "settingspb.UsageRequest", fields: &[
    Field { number: 1, name: "serializable", json_name: "serializable", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `settingspb.UsageResponse`
pub static SETTINGSPB_USAGERESPONSE: Message = Message { name: "settingspb.UsageResponse", fields: &[
    Field { number: 1, name: "header", json_name: "header", kind: Kind::Message(&ETCDSERVERPB_RESPONSEHEADER), is_list: false, oneof: None },
    Field { number: 2, name: "prefixes", json_name: "prefixes", kind: Kind::Message(&SETTINGSPB_PREFIXUSAGE), is_list: true, oneof: None },
] };
/// `settingspb.PrefixUsage`
pub static SETTINGSPB_PREFIXUSAGE: Message = Message { name: "settingspb.PrefixUsage", fields: &[
    Field { number: 1, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "bytes", json_name: "bytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "keys", json_name: "keys", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 4, name: "max_bytes", json_name: "maxBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 5, name: "max_keys", json_name: "maxKeys", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 6, name: "is_pending", json_name: "isPending", kind: Kind::Bool, is_list: false, oneof: None },
] };
/// `grpc.health.v1.HealthCheckRequest`
pub static GRPC_HEALTH_V1_HEALTHCHECKREQUEST: Message = Message { name: "grpc.health.v1.HealthCheckRequest", fields: &[
    Field { number: 1, name: "service", json_name: "service", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `grpc.health.v1.HealthCheckResponse.ServingStatus`
pub static GRPC_HEALTH_V1_HEALTHCHECKRESPONSE_SERVINGSTATUS: Enum = Enum { values: &[
    ("UNKNOWN", 0),
    ("SERVING", 1),
    ("NOT_SERVING", 2),
    ("SERVICE_UNKNOWN", 3),
] };
/// `grpc.health.v1.HealthCheckResponse`
pub static GRPC_HEALTH_V1_HEALTHCHECKRESPONSE: Message = Message { name: "grpc.health.v1.HealthCheckResponse", fields: &[
    Field { number: 1, name: "status", json_name: "status", kind: Kind::Enum(&GRPC_HEALTH_V1_HEALTHCHECKRESPONSE_SERVINGSTATUS), is_list: false, oneof: None },
] };
/// `grpc.health.v1.HealthListRequest`
pub static GRPC_HEALTH_V1_HEALTHLISTREQUEST: Message = Message { name: "grpc.health.v1.HealthListRequest", fields: &[
] };
/// `grpc.health.v1.HealthListResponse.StatusesEntry`
pub static GRPC_HEALTH_V1_HEALTHLISTRESPONSE_STATUSESENTRY: Message = Message { name: "grpc.health.v1.HealthListResponse.StatusesEntry", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "value", json_name: "value", kind: Kind::Message(&GRPC_HEALTH_V1_HEALTHCHECKRESPONSE), is_list: false, oneof: None },
] };
/// `grpc.health.v1.HealthListResponse`
pub static GRPC_HEALTH_V1_HEALTHLISTRESPONSE: Message = Message { name: "grpc.health.v1.HealthListResponse", fields: &[
    Field { number: 1, name: "statuses", json_name: "statuses", kind: Kind::Message(&GRPC_HEALTH_V1_HEALTHLISTRESPONSE_STATUSESENTRY), is_list: true, oneof: None },
] };
/// `spacepb.MetricsRequest`
pub static SPACEPB_METRICSREQUEST: Message = Message { name: "spacepb.MetricsRequest", fields: &[
] };
/// `spacepb.MetricsResponse`
pub static SPACEPB_METRICSRESPONSE: Message = Message { name: "spacepb.MetricsResponse", fields: &[
    Field { number: 1, name: "text", json_name: "text", kind: Kind::Text, is_list: false, oneof: None },
] };
/// `spacepb.Grouping`
pub static SPACEPB_GROUPING: Message = Message { name: "spacepb.Grouping", fields: &[
    Field { number: 1, name: "shared_bytes", json_name: "sharedBytes", kind: Kind::Uint32, is_list: false, oneof: None },
    Field { number: 2, name: "separator", json_name: "separator", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "depth", json_name: "depth", kind: Kind::Uint32, is_list: false, oneof: None },
] };
/// `spacepb.Position`
pub static SPACEPB_POSITION: Message = Message { name: "spacepb.Position", fields: &[
    Field { number: 1, name: "revision", json_name: "revision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "sub_revision", json_name: "subRevision", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "last_revision", json_name: "lastRevision", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// `spacepb.ScanRequest`
pub static SPACEPB_SCANREQUEST: Message = Message { name: "spacepb.ScanRequest", fields: &[
    Field { number: 1, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "range_end", json_name: "rangeEnd", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 3, name: "grouping", json_name: "grouping", kind: Kind::Message(&SPACEPB_GROUPING), is_list: false, oneof: None },
    Field { number: 4, name: "start", json_name: "start", kind: Kind::Message(&SPACEPB_POSITION), is_list: false, oneof: None },
] };
/// `spacepb.ScanResponse`
pub static SPACEPB_SCANRESPONSE: Message = Message { name: "spacepb.ScanResponse", fields: &[
    Field { number: 1, name: "groups", json_name: "groups", kind: Kind::Message(&SPACEPB_GROUP), is_list: true, oneof: None },
    Field { number: 2, name: "next", json_name: "next", kind: Kind::Message(&SPACEPB_POSITION), is_list: false, oneof: None },
] };
/// `spacepb.Group`
pub static SPACEPB_GROUP: Message = Message { name: "spacepb.Group", fields: &[
    Field { number: 1, name: "prefix", json_name: "prefix", kind: Kind::Bytes, is_list: false, oneof: None },
    Field { number: 2, name: "current_bytes", json_name: "currentBytes", kind: Kind::Uint64, is_list: false, oneof: None },
    Field { number: 3, name: "history_bytes", json_name: "historyBytes", kind: Kind::Uint64, is_list: false, oneof: None },
] };
/// `spacepb.OvertakenRequest`
pub static SPACEPB_OVERTAKENREQUEST: Message = Message { name: "spacepb.OvertakenRequest", fields: &[
] };
/// `spacepb.OvertakenResponse`
pub static SPACEPB_OVERTAKENRESPONSE: Message = Message { name: "spacepb.OvertakenResponse", fields: &[
    Field { number: 1, name: "address", json_name: "address", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 2, name: "user", json_name: "user", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 3, name: "common_name", json_name: "commonName", kind: Kind::Text, is_list: false, oneof: None },
    Field { number: 4, name: "key", json_name: "key", kind: Kind::Bytes, is_list: false, oneof: None },
] };
/// `leasepb.Lease`
pub static LEASEPB_LEASE: Message = Message { name: "leasepb.Lease", fields: &[
    Field { number: 1, name: "ID", json_name: "ID", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 2, name: "TTL", json_name: "TTL", kind: Kind::Int64, is_list: false, oneof: None },
    Field { number: 3, name: "RemainingTTL", json_name: "RemainingTTL", kind: Kind::Int64, is_list: false, oneof: None },
] };
/// All methods.
pub static METHODS: &[Method] = &[
    Method { path: "/clientspb.Clients/Sample", request: &CLIENTSPB_SAMPLEREQUEST, response: &CLIENTSPB_SAMPLERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/clientspb.Clients/List", request: &CLIENTSPB_LISTREQUEST, response: &CLIENTSPB_LISTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/clientspb.Clients/Close", request: &CLIENTSPB_CLOSEREQUEST, response: &CLIENTSPB_CLOSERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/clientspb.Clients/SetLimit", request: &CLIENTSPB_SETLIMITREQUEST, response: &CLIENTSPB_SETLIMITRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/clientspb.Clients/LiftLimit", request: &CLIENTSPB_LIFTLIMITREQUEST, response: &CLIENTSPB_LIFTLIMITRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/clientspb.Clients/Limits", request: &CLIENTSPB_LIMITSREQUEST, response: &CLIENTSPB_LIMITSRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/clientspb.Clients/SetLog", request: &CLIENTSPB_SETLOGREQUEST, response: &CLIENTSPB_SETLOGRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.KV/Range", request: &ETCDSERVERPB_RANGEREQUEST, response: &ETCDSERVERPB_RANGERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.KV/RangeStream", request: &ETCDSERVERPB_RANGEREQUEST, response: &ETCDSERVERPB_RANGESTREAMRESPONSE, streams_requests: false, streams_responses: true },
    Method { path: "/etcdserverpb.KV/Put", request: &ETCDSERVERPB_PUTREQUEST, response: &ETCDSERVERPB_PUTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.KV/DeleteRange", request: &ETCDSERVERPB_DELETERANGEREQUEST, response: &ETCDSERVERPB_DELETERANGERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.KV/Txn", request: &ETCDSERVERPB_TXNREQUEST, response: &ETCDSERVERPB_TXNRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.KV/Compact", request: &ETCDSERVERPB_COMPACTIONREQUEST, response: &ETCDSERVERPB_COMPACTIONRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Watch/Watch", request: &ETCDSERVERPB_WATCHREQUEST, response: &ETCDSERVERPB_WATCHRESPONSE, streams_requests: true, streams_responses: true },
    Method { path: "/etcdserverpb.Lease/LeaseGrant", request: &ETCDSERVERPB_LEASEGRANTREQUEST, response: &ETCDSERVERPB_LEASEGRANTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Lease/LeaseRevoke", request: &ETCDSERVERPB_LEASEREVOKEREQUEST, response: &ETCDSERVERPB_LEASEREVOKERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Lease/LeaseKeepAlive", request: &ETCDSERVERPB_LEASEKEEPALIVEREQUEST, response: &ETCDSERVERPB_LEASEKEEPALIVERESPONSE, streams_requests: true, streams_responses: true },
    Method { path: "/etcdserverpb.Lease/LeaseTimeToLive", request: &ETCDSERVERPB_LEASETIMETOLIVEREQUEST, response: &ETCDSERVERPB_LEASETIMETOLIVERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Lease/LeaseLeases", request: &ETCDSERVERPB_LEASELEASESREQUEST, response: &ETCDSERVERPB_LEASELEASESRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Cluster/MemberAdd", request: &ETCDSERVERPB_MEMBERADDREQUEST, response: &ETCDSERVERPB_MEMBERADDRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Cluster/MemberRemove", request: &ETCDSERVERPB_MEMBERREMOVEREQUEST, response: &ETCDSERVERPB_MEMBERREMOVERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Cluster/MemberUpdate", request: &ETCDSERVERPB_MEMBERUPDATEREQUEST, response: &ETCDSERVERPB_MEMBERUPDATERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Cluster/MemberList", request: &ETCDSERVERPB_MEMBERLISTREQUEST, response: &ETCDSERVERPB_MEMBERLISTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Cluster/MemberPromote", request: &ETCDSERVERPB_MEMBERPROMOTEREQUEST, response: &ETCDSERVERPB_MEMBERPROMOTERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/Alarm", request: &ETCDSERVERPB_ALARMREQUEST, response: &ETCDSERVERPB_ALARMRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/Status", request: &ETCDSERVERPB_STATUSREQUEST, response: &ETCDSERVERPB_STATUSRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/Defragment", request: &ETCDSERVERPB_DEFRAGMENTREQUEST, response: &ETCDSERVERPB_DEFRAGMENTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/Hash", request: &ETCDSERVERPB_HASHREQUEST, response: &ETCDSERVERPB_HASHRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/HashKV", request: &ETCDSERVERPB_HASHKVREQUEST, response: &ETCDSERVERPB_HASHKVRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/Snapshot", request: &ETCDSERVERPB_SNAPSHOTREQUEST, response: &ETCDSERVERPB_SNAPSHOTRESPONSE, streams_requests: false, streams_responses: true },
    Method { path: "/etcdserverpb.Maintenance/MoveLeader", request: &ETCDSERVERPB_MOVELEADERREQUEST, response: &ETCDSERVERPB_MOVELEADERRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Maintenance/Downgrade", request: &ETCDSERVERPB_DOWNGRADEREQUEST, response: &ETCDSERVERPB_DOWNGRADERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/AuthEnable", request: &ETCDSERVERPB_AUTHENABLEREQUEST, response: &ETCDSERVERPB_AUTHENABLERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/AuthDisable", request: &ETCDSERVERPB_AUTHDISABLEREQUEST, response: &ETCDSERVERPB_AUTHDISABLERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/AuthStatus", request: &ETCDSERVERPB_AUTHSTATUSREQUEST, response: &ETCDSERVERPB_AUTHSTATUSRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/Authenticate", request: &ETCDSERVERPB_AUTHENTICATEREQUEST, response: &ETCDSERVERPB_AUTHENTICATERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserAdd", request: &ETCDSERVERPB_AUTHUSERADDREQUEST, response: &ETCDSERVERPB_AUTHUSERADDRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserGet", request: &ETCDSERVERPB_AUTHUSERGETREQUEST, response: &ETCDSERVERPB_AUTHUSERGETRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserList", request: &ETCDSERVERPB_AUTHUSERLISTREQUEST, response: &ETCDSERVERPB_AUTHUSERLISTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserDelete", request: &ETCDSERVERPB_AUTHUSERDELETEREQUEST, response: &ETCDSERVERPB_AUTHUSERDELETERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserChangePassword", request: &ETCDSERVERPB_AUTHUSERCHANGEPASSWORDREQUEST, response: &ETCDSERVERPB_AUTHUSERCHANGEPASSWORDRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserGrantRole", request: &ETCDSERVERPB_AUTHUSERGRANTROLEREQUEST, response: &ETCDSERVERPB_AUTHUSERGRANTROLERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/UserRevokeRole", request: &ETCDSERVERPB_AUTHUSERREVOKEROLEREQUEST, response: &ETCDSERVERPB_AUTHUSERREVOKEROLERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/RoleAdd", request: &ETCDSERVERPB_AUTHROLEADDREQUEST, response: &ETCDSERVERPB_AUTHROLEADDRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/RoleGet", request: &ETCDSERVERPB_AUTHROLEGETREQUEST, response: &ETCDSERVERPB_AUTHROLEGETRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/RoleList", request: &ETCDSERVERPB_AUTHROLELISTREQUEST, response: &ETCDSERVERPB_AUTHROLELISTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/RoleDelete", request: &ETCDSERVERPB_AUTHROLEDELETEREQUEST, response: &ETCDSERVERPB_AUTHROLEDELETERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/RoleGrantPermission", request: &ETCDSERVERPB_AUTHROLEGRANTPERMISSIONREQUEST, response: &ETCDSERVERPB_AUTHROLEGRANTPERMISSIONRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/etcdserverpb.Auth/RoleRevokePermission", request: &ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONREQUEST, response: &ETCDSERVERPB_AUTHROLEREVOKEPERMISSIONRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/v3lockpb.Lock/Lock", request: &V3LOCKPB_LOCKREQUEST, response: &V3LOCKPB_LOCKRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/v3lockpb.Lock/Unlock", request: &V3LOCKPB_UNLOCKREQUEST, response: &V3LOCKPB_UNLOCKRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/v3electionpb.Election/Campaign", request: &V3ELECTIONPB_CAMPAIGNREQUEST, response: &V3ELECTIONPB_CAMPAIGNRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/v3electionpb.Election/Proclaim", request: &V3ELECTIONPB_PROCLAIMREQUEST, response: &V3ELECTIONPB_PROCLAIMRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/v3electionpb.Election/Leader", request: &V3ELECTIONPB_LEADERREQUEST, response: &V3ELECTIONPB_LEADERRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/v3electionpb.Election/Observe", request: &V3ELECTIONPB_LEADERREQUEST, response: &V3ELECTIONPB_LEADERRESPONSE, streams_requests: false, streams_responses: true },
    Method { path: "/v3electionpb.Election/Resign", request: &V3ELECTIONPB_RESIGNREQUEST, response: &V3ELECTIONPB_RESIGNRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/journalpb.Journal/Read", request: &JOURNALPB_JOURNALREQUEST, response: &JOURNALPB_JOURNALRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/journalpb.Journal/RevisionAt", request: &JOURNALPB_REVISIONATREQUEST, response: &JOURNALPB_REVISIONATRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/journalpb.Journal/RevisionTimes", request: &JOURNALPB_REVISIONTIMESREQUEST, response: &JOURNALPB_REVISIONTIMESRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/journalpb.Lineage/Get", request: &JOURNALPB_LINEAGEREQUEST, response: &JOURNALPB_LINEAGERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/settingspb.Settings/Get", request: &SETTINGSPB_GETREQUEST, response: &SETTINGSPB_GETRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/settingspb.Settings/Change", request: &SETTINGSPB_CHANGEREQUEST, response: &SETTINGSPB_CHANGERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/settingspb.Quotas/Usage", request: &SETTINGSPB_USAGEREQUEST, response: &SETTINGSPB_USAGERESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/grpc.health.v1.Health/Check", request: &GRPC_HEALTH_V1_HEALTHCHECKREQUEST, response: &GRPC_HEALTH_V1_HEALTHCHECKRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/grpc.health.v1.Health/List", request: &GRPC_HEALTH_V1_HEALTHLISTREQUEST, response: &GRPC_HEALTH_V1_HEALTHLISTRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/grpc.health.v1.Health/Watch", request: &GRPC_HEALTH_V1_HEALTHCHECKREQUEST, response: &GRPC_HEALTH_V1_HEALTHCHECKRESPONSE, streams_requests: false, streams_responses: true },
    Method { path: "/spacepb.Space/Scan", request: &SPACEPB_SCANREQUEST, response: &SPACEPB_SCANRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/spacepb.Space/Overtaken", request: &SPACEPB_OVERTAKENREQUEST, response: &SPACEPB_OVERTAKENRESPONSE, streams_requests: false, streams_responses: false },
    Method { path: "/spacepb.Space/Metrics", request: &SPACEPB_METRICSREQUEST, response: &SPACEPB_METRICSRESPONSE, streams_requests: false, streams_responses: false },
];
