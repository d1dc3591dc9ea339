//! The frames that carry no request: SETTINGS, PING, WINDOW_UPDATE, RST_STREAM, GOAWAY, PRIORITY.

use super::{Connection, Event};
use crate::{
    error::{ConnectionError, ErrorCode},
    frame::{FrameHeader, MAX_WINDOW, flag},
    settings::{self, Change},
    streams::{CloseReason, StreamHandle},
};

impl Connection {
    pub(super) fn settings(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
    ) -> Result<(), ConnectionError> {
        if frame.stream != 0 {
            return Err(ConnectionError::protocol("SETTINGS on a stream"));
        }
        if frame.has(flag::ACK) && payload.is_empty() && self.unacknowledged_settings > 0 {
            self.unacknowledged_settings -= 1;
            self.round_trip
                .get_or_insert(self.now.saturating_sub(self.accepted_at));
            self.awaits_smaller_window_ack &= self.unacknowledged_settings > 0;
            return Ok(());
        }
        self.rate_limits
            .settings
            .take(self.now)
            .map_err(ConnectionError::enhance_your_calm)?;
        if frame.has(flag::ACK) {
            return match payload {
                [] => Ok(()),
                _ => Err(ConnectionError::frame_size(
                    "SETTINGS acknowledgement with a payload",
                )),
            };
        }
        let (entries, rest) = payload.as_chunks::<6>();
        if !rest.is_empty() {
            return Err(ConnectionError::frame_size(
                "SETTINGS has an invalid length",
            ));
        }
        for entry in entries {
            match settings::parse_entry(*entry)? {
                Change::HeaderTable(bytes) => self.encoder.set_peer_capacity(bytes),
                Change::InitialWindow(window) => self.change_initial_window(window)?,
                Change::MaxFrame(bytes) => self.peer.max_frame_bytes = bytes,
                Change::Nothing => {}
            }
        }
        settings::acknowledge(self.output.buffer());
        Ok(())
    }

    /// RFC 9113, section 6.9.2: the difference applies to all open streams, and may make windows negative.
    fn change_initial_window(&mut self, window: i64) -> Result<(), ConnectionError> {
        let difference = window - self.peer.initial_window;
        self.peer.initial_window = window;
        if difference == 0 {
            return Ok(());
        }
        for (handle, stream) in self.streams.iter_mut() {
            stream.send_window += difference;
            if stream.send_window > MAX_WINDOW {
                return Err(ConnectionError::flow_control(
                    "SETTINGS make a window larger than 2^31-1",
                ));
            }
            self.scheduler.window_changed(handle, stream);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn window_update(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let &[a, b, c, d] = payload else {
            return Err(ConnectionError::frame_size(
                "WINDOW_UPDATE has an invalid length",
            ));
        };
        self.charge_control_frame()?;
        let increment = i64::from(u32::from_be_bytes([a & 0x7f, b, c, d]));
        if frame.stream == 0 {
            self.send_window += increment;
            return match increment {
                0 => Err(ConnectionError::protocol("WINDOW_UPDATE of 0")),
                _ if self.send_window > MAX_WINDOW => Err(ConnectionError::flow_control(
                    "the connection window is over 2^31-1",
                )),
                _ => Ok(()),
            };
        }
        let Some(handle) = self.find_open_stream(frame.stream)? else {
            return Ok(());
        };
        let Some(stream) = self.streams.get_mut(handle) else {
            return Ok(());
        };
        stream.send_window += increment;
        if increment == 0 {
            return self.stream_error(handle, ErrorCode::PROTOCOL_ERROR, events);
        }
        if stream.send_window > MAX_WINDOW {
            return self.stream_error(handle, ErrorCode::FLOW_CONTROL_ERROR, events);
        }
        self.scheduler.window_changed(handle, stream);
        Ok(())
    }

    /// The open stream with this ID, or `None` if it has closed. A frame on an idle (never opened) stream is a connection error.
    fn find_open_stream(&self, id: u32) -> Result<Option<StreamHandle>, ConnectionError> {
        if id > self.last_stream || id.is_multiple_of(2) {
            return Err(ConnectionError::protocol("a frame on an idle stream"));
        }
        Ok(self.streams.find(id))
    }

    pub(super) fn rst_stream(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        let &[a, b, c, d] = payload else {
            return Err(ConnectionError::frame_size(
                "RST_STREAM has an invalid length",
            ));
        };
        let Some(stream) = self.find_open_stream(frame.stream)? else {
            return self.charge_control_frame();
        };
        // The reset counts towards the Rapid Reset limit only if the response has not started.
        if !self.has_response(stream) {
            self.rate_limits
                .peer_resets
                .take(self.now)
                .map_err(ConnectionError::enhance_your_calm)?;
        }
        self.remove_stream(stream, CloseReason::PeerReset);
        let code = ErrorCode(u32::from_be_bytes([a, b, c, d]));
        events.push(Event::Reset { stream, code });
        Ok(())
    }

    fn has_response(&self, stream: StreamHandle) -> bool {
        let open = self.streams.get(stream);
        open.is_some_and(|stream| stream.headers_sent)
    }

    pub(super) fn priority(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        if frame.stream == 0 {
            return Err(ConnectionError::protocol("PRIORITY on stream 0"));
        }
        self.charge_control_frame()?;
        let open = self.streams.find(frame.stream);
        let error_code = match payload {
            &[a, b, c, d, _weight] => {
                let parent = u32::from_be_bytes([a & 0x7f, b, c, d]);
                (parent == frame.stream).then_some(ErrorCode::PROTOCOL_ERROR)
            }
            _ => Some(ErrorCode::FRAME_SIZE_ERROR),
        };
        let Some(code) = error_code else {
            return Ok(());
        };
        if let Some(stream) = open {
            return self.stream_error(stream, code, events);
        }
        self.rate_limits
            .provoked_resets
            .take(self.now)
            .map_err(ConnectionError::enhance_your_calm)?;
        self.write_rst(frame.stream, code);
        Ok(())
    }

    pub(super) fn go_away_frame(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        if frame.stream != 0 {
            return Err(ConnectionError::protocol("GOAWAY on a stream"));
        }
        let Some(([_, _, _, _, a, b, c, d], _debug)) = payload.split_first_chunk::<8>() else {
            return Err(ConnectionError::frame_size("GOAWAY has an invalid length"));
        };
        self.charge_control_frame()?;
        events.push(Event::PeerGoAway {
            code: ErrorCode(u32::from_be_bytes([*a, *b, *c, *d])),
        });
        Ok(())
    }

    pub(super) fn ping_frame(
        &mut self,
        frame: &FrameHeader,
        payload: &[u8],
        events: &mut Vec<Event>,
    ) -> Result<(), ConnectionError> {
        if frame.stream != 0 {
            return Err(ConnectionError::protocol("PING on a stream"));
        }
        let Ok(payload) = <[u8; 8]>::try_from(payload) else {
            return Err(ConnectionError::frame_size("PING has an invalid length"));
        };
        self.charge_control_frame()?;
        if frame.has(flag::ACK) {
            self.pong(payload, events);
            return Ok(());
        }
        self.write_ping(flag::ACK, payload);
        self.check_ping_policy()
    }
}
