"""Each hand-written encoder and decoder agrees with protobuf's."""
