module highwater/testkit

go 1.27
