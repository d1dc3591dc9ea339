//! Shows the calls of an HTTP/2 connection to the list of clients.

use super::call::Call;
use super::serve::Connection;
use crate::runtime::client_load::{Carrier, OpenCall};
use crate::runtime::transport::Supervised;

impl Carrier for Connection {
    fn visit_calls(&self, visit: &mut dyn FnMut(OpenCall<'_>)) {
        let calls = self.calls.borrow();
        calls
            .table
            .iter()
            .filter_map(Call::describe)
            .for_each(visit);
    }

    fn unwritten_bytes(&self) -> usize {
        self.calls.borrow_mut().output().len()
    }

    fn disconnect(&self) {
        self.close();
    }
}
